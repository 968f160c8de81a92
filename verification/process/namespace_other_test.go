//go:build !linux

package process

import "errors"

func inNamespace(string, func() error) error { return errors.ErrUnsupported }
