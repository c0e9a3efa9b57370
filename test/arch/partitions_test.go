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
// replaces only those IDs with the topic's name. The word must precede nothing else, such as the name of a node.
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
				switch labeled := strings.HasSuffix(format[:verb[0]], "partition "); {
				case isID && !labeled:
					t.Errorf(`%s: write "partition %%s", or operators see a number`, f.position(args[i]))
				case labeled && !isID && types.ExprString(args[i]) != "id":
					t.Errorf("%s: the message calls %s a partition", f.position(args[i]), types.ExprString(args[i]))
				}
			}
			return true
		})
	}
}
