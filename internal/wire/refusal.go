package wire

// Refusal is an error that has the code with which a replica reports it to a client.
type Refusal struct {
	Code      Code
	Retryable bool // whether the client can safely repeat the request, here or at another replica
	Text      string
}

func (r *Refusal) Error() string { return r.Text }

// Refuse returns an error for a request that must not be repeated as it is.
func Refuse(code Code, text string) error { return &Refusal{Code: code, Text: text} }

// RefuseForNow returns an error for a request that may succeed later, or at another replica.
func RefuseForNow(code Code, text string) error {
	return &Refusal{Code: code, Retryable: true, Text: text}
}
