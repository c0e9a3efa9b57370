package spelling

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// readVerbs begin the names of the calls that change nothing. A call with any other name is checked as a mutation.
var readVerbs = []string{
	"Check", "Count", "Describe", "Dial", "Explain", "Find", "Get", "Inspect", "List", "Peek", "Plan", "Poll",
	"Preview", "Read", "Save", "Watch",
}

// mutates reports whether a message is the request of a daemon's call that changes something. The calls of a driver do
// not count, because the driver contract promises that unknown names are ignored.
func mutates(message protoreflect.MessageDescriptor) bool {
	api, name := message.ParentFile().Package(), string(message.Name())
	reads := slices.ContainsFunc(readVerbs, func(verb string) bool { return strings.HasPrefix(name, verb) })
	return (api == "naradplane.v1" || api == "naradnode.v1") && strings.HasSuffix(name, "Request") && !reads
}

// asksForDryRun reports whether a name and its value ask for a dry run. Every value except false and null does, because
// a caller who writes "yes" or 1 expects no change either.
func asksForDryRun(name, value string) bool {
	return fold(name) == "dryrun" && value != "false" && value != "null"
}

func noDryRun(message protoreflect.MessageDescriptor, name string) *Error {
	problem := fmt.Sprintf("cannot be honored, because %s has no such field: nothing was changed", message.Name())
	return &Error{written: name, problem: problem}
}

func unknownValue(enum protoreflect.EnumDescriptor, name string) *Error {
	var values []string
	for i := range enum.Values().Len() {
		if v := enum.Values().Get(i); v.Number() != 0 {
			values = append(values, string(v.Name()))
		}
	}
	problem := fmt.Sprintf("is not a value of %s: write one of %s", enum.Name(), strings.Join(values, ", "))
	return &Error{written: name, problem: problem}
}

// DryRunInQuery returns an *Error if a URL's raw query asks for a dry run of a mutation. Call it after FieldInQuery,
// which covers the requests that do have a dry run.
func DryRunInQuery(request protoreflect.MessageDescriptor, query string) error {
	for parameter := range strings.SplitSeq(query, "&") {
		if name, value, _ := strings.Cut(parameter, "="); asksForDryRun(name, value) && mutates(request) {
			return noDryRun(request, name)
		}
	}
	return nil
}
