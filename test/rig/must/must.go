// Package must is for programs that are a story, such as demos and measurements: each step has to succeed, and the
// first that does not ends the story. Do and Get say so beside the step, and Catch is where the story ends. It works
// within one goroutine.
package must

// failure is what a step ends the story with.
type failure struct{ error }

// Do ends the story when there is an error.
func Do(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// Get returns v, or ends the story like Do.
func Get[T any](v T, err error) T {
	Do(err)
	return v
}

// Catch tells a story, and returns what ended it.
func Catch(story func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.error
		default:
			panic(r)
		}
	}()
	story()
	return nil
}
