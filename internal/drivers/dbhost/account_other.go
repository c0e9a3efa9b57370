//go:build !linux

package dbhost

import "errors"

func (Account) impersonate(func() error) error {
	return errors.New("the built-in database drivers require Linux")
}
