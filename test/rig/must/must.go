// Package must shortens error handling in sequential programs such as demos and benchmarks. Do and Get panic on an
// error, and Catch recovers it in the same goroutine.
package must

// failure is the panic value of Do.
type failure struct{ error }

// Do panics if err is not nil.
func Do(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// Get returns v, or panics like Do.
func Get[T any](v T, err error) T {
	Do(err)
	return v
}

// Catch runs a function and returns the error with which Do or Get panicked, if any.
func Catch(fn func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.error
		default:
			panic(r)
		}
	}()
	fn()
	return nil
}
