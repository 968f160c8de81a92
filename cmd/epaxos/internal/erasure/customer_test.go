package erasure

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Where the keys of the customers are.
const (
	shopPrefix  = "shop/"
	redisPrefix = shopPrefix + "redis/"
	mailQueue   = shopPrefix + "mail"
	digestQueue = shopPrefix + "digest"
	sharedKey   = shopPrefix + "last-customer" // stays, and has a customer in its value
)

// secretKinds are the places in which a request has a string of its customer.
var secretKinds = []string{"name", "value", "job", "reason", "argument", "refusal"}

// customer makes the unique strings of one customer.
type customer struct {
	tag   string // is in each of them
	count int
}

func newCustomer(random *rand.Rand) *customer {
	tag := make([]byte, 12)
	for i := range tag {
		tag[i] = byte('g' + random.IntN(20)) // no hexadecimal digit, so that no mask takes it for an ID
	}
	return &customer{tag: string(tag)}
}

func (c *customer) id() string        { return c.tag + "_id" }
func (c *customer) prefix() string    { return shopPrefix + "c/" + c.id() + "/" }
func (c *customer) consulKey() string { return shopPrefix + "consul/" + c.id() }
func (c *customer) newKey() string    { return c.prefix() + c.secret("name") }
func (c *customer) newJobID() string  { return c.id() + "-" + c.secret("job") }

// secret returns a new string of one of the secretKinds.
func (c *customer) secret(kind string) string {
	c.count++
	return fmt.Sprintf("%s_%s_%d", c.tag, kind, c.count)
}

// isIn reports whether a text has the tag, as it is, in hexadecimal, or in Base64 at any offset.
func (c *customer) isIn(text string) bool {
	forms := []string{c.tag, hex.EncodeToString([]byte(c.tag))}
	for skipped := range 3 {
		part := []byte(c.tag[skipped:][:9])
		forms = append(forms, base64.StdEncoding.EncodeToString(part), base64.URLEncoding.EncodeToString(part))
	}
	return slices.ContainsFunc(forms, func(form string) bool { return strings.Contains(text, form) })
}

func TestSearchFindsEachEncoding(t *testing.T) {
	c := newCustomer(rand.New(rand.NewPCG(1, 1)))
	for offset := range 3 {
		text := []byte(strings.Repeat("x", offset) + c.secret("value"))
		for _, encoded := range []string{string(text), hex.EncodeToString(text), base64.StdEncoding.EncodeToString(text)} {
			require.True(t, c.isIn(encoded), encoded)
		}
	}
	require.False(t, c.isIn(newCustomer(rand.New(rand.NewPCG(2, 2))).secret("value")))
}
