package postgresql

import (
	"strconv"
	"strings"
)

// exprNode is a node of a stored expression, of type pg_node_tree. pg_depend cannot replace it: that omits the default
// collation and the built-in functions.
type exprNode struct {
	// kind is the node's label without the suffix EXPR, which only some versions have.
	kind string
	// fields holds the unsigned numbers of each field.
	fields map[string][]uint32
}

// malformed is the kind of a node that stands for text that could not be parsed.
const malformed = "?"

func (n exprNode) number(field string) uint32 {
	if values := n.fields[field]; len(values) > 0 {
		return values[0]
	}
	return 0
}

// parseNodes returns all nodes of an expression or of a list of them.
func parseNodes(text string) (nodes []exprNode) {
	type open struct {
		exprNode
		field string
	}
	var stack []open
	for token, rest := nextToken(text); token != ""; token, rest = nextToken(rest) {
		top := len(stack) - 1
		switch {
		case token == "{":
			token, rest = nextToken(rest)
			stack = append(stack, open{exprNode: exprNode{strings.TrimSuffix(token, "EXPR"), map[string][]uint32{}}})
		case token == "(" || token == ")":
		case top < 0:
			return append(nodes, exprNode{kind: malformed})
		case token == "}":
			nodes, stack = append(nodes, stack[top].exprNode), stack[:top]
		case token[0] == ':':
			stack[top].field = token[1:]
		case stack[top].field != "constvalue":
			if n, err := strconv.ParseUint(token, 10, 32); err == nil {
				stack[top].fields[stack[top].field] = append(stack[top].fields[stack[top].field], uint32(n))
			}
		}
	}
	if len(stack) > 0 {
		nodes = append(nodes, exprNode{kind: malformed})
	}
	return nodes
}

// nextToken splits like PostgreSQL's pg_strtok: a bracket is a token, and a backslash escapes any character.
func nextToken(text string) (token, rest string) {
	text = strings.TrimLeft(text, " \n\t")
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case ' ', '\n', '\t', '(', ')', '{', '}':
			return text[:max(i, 1)], text[max(i, 1):]
		}
	}
	return text, ""
}

// typesIn returns the types that nodes mention. Some fields with such names hold an enum, which is below every type's
// OID.
func typesIn(nodes []exprNode) (types []uint32) {
	const firstType = 16
	for _, n := range nodes {
		for name, values := range n.fields {
			if name = strings.ToLower(name); len(values) == 1 && values[0] >= firstType &&
				(strings.HasSuffix(name, "type") || strings.HasSuffix(name, "typeid")) {
				types = append(types, values[0])
			}
		}
	}
	return types
}

// function returns the function that a node calls, or zero.
func (n exprNode) function() uint32 { return max(n.number("funcid"), n.number("opfuncid")) }
