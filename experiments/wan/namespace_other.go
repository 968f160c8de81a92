//go:build !linux

package wan

func newNamespace() (*namespace, error) { return nil, ErrNoNamespaces }
