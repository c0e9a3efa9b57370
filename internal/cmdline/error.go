package cmdline

import (
	"errors"
	"fmt"
	"strings"
)

// messageError is an error whose text is a Message.
type messageError struct {
	message Message
	cause   error
}

func (e *messageError) Error() string { return e.message.String() }
func (e *messageError) Unwrap() error { return e.cause }

// Errorf is fmt.Errorf for an error that has several lines or offers a command. It treats its arguments as Sprintf
// does. The lines and the commands survive wrapping with %w and errors.Join.
func Errorf(format string, args ...any) error {
	return compose(format, args).Wrap(fmt.Errorf(format, args...))
}

// Wrap returns an error whose text is m, and which unwraps to cause. cause may be nil.
func (m Message) Wrap(cause error) error { return &messageError{m, cause} }

// HasMessage reports whether an error, or one that it wraps, was made by Errorf or Wrap.
func HasMessage(err error) bool { return errors.As(err, new(*messageError)) }

// messageOf returns the text of an error. Its lines and commands come only from the values that the error wraps: a
// Message keeps its own, and errors.Join has a line for each error. All other text is escaped.
func messageOf(err error) (m Message) {
	var causes []error
	switch err := err.(type) {
	case *messageError:
		return err.message
	case interface{ Unwrap() []error }:
		causes = err.Unwrap()
	}
	rest := err.Error()
	if all := errors.Join(causes...); all != nil && all.Error() == rest {
		return Join(causes, "\n")
	}
	for _, cause := range append(causes, errors.Unwrap(err)) {
		if cause == nil {
			continue
		}
		if before, after, found := strings.Cut(rest, cause.Error()); found {
			m, rest = Sprintf("%s%s%v", m, before, cause), after
		}
	}
	return Sprintf("%s%s", m, rest)
}
