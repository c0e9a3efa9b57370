package arch

import (
	"go/ast"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// partitionID matches how package transfer refers to a cluster.PartitionID.
	partitionID = regexp.MustCompile(`^(\w+\.)*(p|p\.id|Partition)$`)
	printVerb   = regexp.MustCompile(`%[a-z]`)
)

// TestMoveErrorsNameTheirPartitions checks that the word "partition" precedes an ID in an error. Package errtext
// replaces only those IDs with the topic's name.
func TestMoveErrorsNameTheirPartitions(t *testing.T) {
	for _, f := range loadFiles(t) {
		if f.test() || !strings.HasPrefix(f.path, "transfer/") || strings.HasPrefix(f.path, "transfer/store/") {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			at := slices.IndexFunc(call.Args, func(e ast.Expr) bool {
				literal, ok := e.(*ast.BasicLit)
				return ok && printVerb.MatchString(literal.Value)
			})
			if at < 0 {
				return true
			}
			format, args := call.Args[at].(*ast.BasicLit).Value, call.Args[at+1:]
			for i, verb := range printVerb.FindAllStringIndex(format, len(args)) {
				isID := partitionID.MatchString(types.ExprString(args[i]))
				if isID && !strings.HasSuffix(format[:verb[0]], "partition ") {
					t.Errorf(`%s: write "partition %%s", or operators see a number`, f.position(args[i]))
				}
			}
			return true
		})
	}
}
