// Package must ends a test or a scripted program at the first step that fails. Tests use OK. Demos and benchmarks use
// Do and Get, within one goroutine that runs under Catch.
package must

// Test is the part of testing.TB that OK needs. Property tests implement it too.
type Test interface {
	Helper()
	Fatal(args ...any)
}

// OK fails the test immediately if err is not nil.
func OK(t Test, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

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
