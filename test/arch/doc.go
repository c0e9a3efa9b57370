// Package arch tests the rules of the code base that the compiler cannot check: permitted imports, purity, file sizes,
// package comments, and test coverage of every invariant and error reason.
//
// A failure names the file or package and the rule. To make an exception, change the rule's table here, where a
// reviewer sees it.
package arch
