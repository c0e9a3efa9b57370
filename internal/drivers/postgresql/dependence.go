package postgresql

import (
	"regexp"
	"slices"
	"strings"
)

// The pure functions in this file decide which libraries a database object depends on. To be safe, an unknown construct
// counts as depending on every library.

const (
	jsonbType    = 3802
	tsvectorType = 3614
	tsqueryType  = 3615
)

// catalog is the part of a database's catalogs that its objects refer to.
type catalog struct {
	// base has the libraries of the database's own locale. Text search, jsonb and several extensions always use it.
	base       libraries
	collations map[uint32]collation
	opclasses  map[uint32]opclass
	functions  map[uint32]function
	// compared has the libraries that order a type's values, apart from the column's collation. bounded has those
	// among them that order the bounds of ranges.
	compared, bounded map[uint32]libraries
}

type collation struct {
	libraries libraries
	// deterministic means that only identical strings are equal.
	deterministic bool
}

type opclass struct {
	name, method, extension string
	input                   uint32
	polymorphic             bool
}

type function struct {
	// symbol is the C name of a built-in function.
	name, symbol, extension string
	polymorphic             bool
}

// localeLibraries returns the libraries that a locale depends on. collate and ctype are libc's names, which a database
// has with any provider, and locale is the provider's own.
func localeLibraries(provider, collate, ctype, locale string) (out libraries) {
	isC := func(name string) bool { return name == "C" || name == "POSIX" }
	if (provider == "c" || collate+ctype != "") && !(isC(collate) && isC(ctype)) {
		out = libc
	}
	switch {
	case provider == "c", provider == "b" && isC(locale):
		return out
	case provider == "b":
		return libc
	case provider == "i":
		return out | icu
	}
	return allLibraries
}

var (
	// Of strings, these extensions use only the bytes or the collation that they are given.
	neutralExtensions = strings.Fields(`bloom btree_gin btree_gist cube hstore intarray isn pgcrypto postgis seg
		uuid-ossp vector`)
	// localeExtensions also use the database's locale.
	localeExtensions = strings.Fields(`citext fuzzystrmatch ltree pg_trgm unaccent`)

	// shapeFunctions are the built-in functions that accept any type but read no value, by C name.
	shapeFunctions = strings.Fields(`pg_num_nulls pg_num_nonnulls array_length array_cardinality array_ndims
		array_lower array_upper`)
	// bytewiseFunctions are the built-in functions that ignore a deterministic collation, by C name.
	bytewiseFunctions = strings.Fields(`texteq textne bpchareq bpcharne nameeq namene nameeqtext namenetext texteqname
		textnename textlen textoctetlen bpcharlen bpcharoctetlen textcat text_substr text_substr_no_len text_left
		text_right text_reverse text_starts_with textpos textlike textnlike namelike namenlike btrim btrim1 ltrim ltrim1
		rtrim rtrim1 replace_text split_part translate md5_text varchar bpchar name_text text_name array_eq array_ne
		arraycontains arraycontained arrayoverlap json_object_field json_object_field_text json_extract_path
		json_extract_path_text jsonb_object_field jsonb_object_field_text jsonb_extract_path jsonb_extract_path_text
		jsonb_exists jsonb_exists_any jsonb_exists_all`)
	// localeFunctions matches the names of the built-in functions that use the database's locale without a collation.
	localeFunctions = regexp.MustCompile(
		`^ts_(headline|lexize|match_tt|match_tq|parse|rewrite)|to_ts(vector|query)$|^jsonb_(path_|(cmp|lt|le|gt|ge)$)`)
	// libcFunctions matches the C names of the built-in functions that use the lc_* settings, or the C library's
	// mathematics.
	libcFunctions = regexp.MustCompile(`to_char$|^numeric_to_number$|^to_(date|timestamp)$|^cash_(words|numeric)$|` +
		`_cash$|^d(exp|log1|log10|pow|cbrt|a?(sin|cos|tan|cot)[dh]?|atan2d?|erfc?|l?gamma)$`)

	// plainNodes are the kinds of nodes that neither compare nor convert strings.
	plainNodes = strings.Fields(`VAR CONST BOOL RELABELTYPE ARRAYCOERCE CONVERTROWTYPE COLLATE CASE WHEN CASEWHEN
		CASETEST ARRAY COALESCE SQLVALUEFUNCTION NULLTEST BOOLEANTEST COERCETODOMAIN COERCETODOMAINVALUE FIELDSELECT
		SUBSCRIPTINGREF NAMEDARG`)
)

// code returns the libraries that the code of a function, a type or an operator class depends on, apart from its
// arguments.
func (c *catalog) code(oid uint32, extension string) libraries {
	switch {
	case oid < firstUserOID, slices.Contains(neutralExtensions, extension):
		return 0
	case slices.Contains(localeExtensions, extension):
		return c.base
	}
	return allLibraries
}

// collation returns the libraries that a collation's order depends on. If ordered is false, only equality counts.
func (c *catalog) collation(oid uint32, ordered bool) libraries {
	switch found, known := c.collations[oid]; {
	case oid == 0, known && found.deterministic && !ordered:
		return 0
	case known:
		return found.libraries
	}
	return allLibraries
}

func (c *catalog) comparison(types ...uint32) (out libraries) {
	for _, t := range types {
		out |= c.compared[t]
	}
	return out
}

// call returns the libraries that a call of the function oid depends on. types includes the argument types.
func (c *catalog) call(oid, collation uint32, types []uint32) libraries {
	f, known := c.functions[oid]
	if !known {
		return allLibraries
	}
	builtin := oid < firstUserOID
	if builtin && slices.Contains(shapeFunctions, f.symbol) {
		return 0
	}
	out := c.code(oid, f.extension) | c.collation(collation, !builtin || !slices.Contains(bytewiseFunctions, f.symbol))
	if f.polymorphic {
		out |= c.comparison(types...)
	}
	if builtin && localeFunctions.MatchString(f.name) {
		out |= c.base
	}
	if builtin && libcFunctions.MatchString(f.symbol) {
		out |= libc
	}
	return out
}

// expression returns the libraries that the value of an expression depends on.
func (c *catalog) expression(nodes []exprNode) (out libraries) {
	types := typesIn(nodes)
	for _, n := range nodes {
		switch n.kind {
		case "FUNC", "OP", "DISTINCT", "NULLIF", "SCALARARRAYOP":
			out |= c.call(n.function(), n.number("inputcollid"), types)
		case "MINMAX", "ROWCOMPARE", "ROW":
			// A row is compared by the collations of its fields, which the comparing node does not name.
			out |= c.comparison(types...) | c.collationsIn(nodes)
		case "COERCEVIAIO":
			// The text form of a range or of an extension's type may depend on a locale. That of jsonb does not.
			for _, t := range types {
				if t == tsvectorType || t == tsqueryType {
					out |= c.base
				} else if t != jsonbType {
					out |= c.compared[t]
				}
			}
		default:
			if !slices.Contains(plainNodes, n.kind) {
				return allLibraries
			}
		}
	}
	return out
}

func (c *catalog) collationsIn(nodes []exprNode) (out libraries) {
	for _, n := range nodes {
		for name, values := range n.fields {
			if strings.Contains(name, "collid") || name == "collOid" || name == "collation" {
				for _, oid := range values {
					out |= c.collation(oid, true)
				}
			}
		}
	}
	return out
}

// keys returns the libraries that the order of an object's keys depends on. If ordered is false, only equality counts.
func (c *catalog) keys(o *object, ordered bool) (out libraries) {
	for i, oid := range o.opclasses {
		class, known := c.opclasses[oid]
		if !known {
			return allLibraries
		}
		bytewise := oid < firstUserOID && strings.HasSuffix(class.name, "_pattern_ops")
		out |= c.code(oid, class.extension) | c.collation(o.collations[i], ordered && !bytewise)
		switch {
		case class.polymorphic && o.types[i] != 0:
			out |= c.comparison(o.types[i])
		case class.polymorphic:
			out |= c.comparison(typesIn(o.expressions)...)
		case class.input == jsonbType && class.method == "btree" && ordered:
			out |= c.base
		}
	}
	return out
}

// dependence returns the libraries that an object's validity depends on.
func (c *catalog) dependence(o *object) (out libraries) {
	switch o.kind {
	case rangeColumn:
		return c.bounded[o.types[0]]
	case foreignKey:
		for _, function := range o.functions {
			for _, collation := range o.collations {
				out |= c.call(function, collation, o.types)
			}
		}
		return out
	}
	return c.keys(o, o.ordered) | c.expression(o.expressions) | c.expression(o.predicate)
}

// runsUserCode reports whether an expression may call a function that a user has written.
func runsUserCode(nodes []exprNode) bool {
	return slices.ContainsFunc(nodes, func(n exprNode) bool {
		return n.function() >= firstUserOID || strings.HasPrefix(n.kind, "COERCE")
	})
}

// unprovable returns the libraries whose effect on an object amcheck cannot verify, and the operator's remedy.
func (c *catalog) unprovable(o *object) (libraries, remedy) {
	all := c.dependence(o)
	switch {
	case o.kind == partitionKey:
		return all, repartition
	case o.kind == rangeColumn:
		return all, convertColumn
	case o.kind == invalidIndex:
		return all, finishIndex
	case o.kind != btreeIndex:
		return all, recreate
	}
	// amcheck finds rows missing from an index, but not indexed rows that no longer satisfy the predicate.
	out := c.expression(o.predicate)
	if o.unique && (runsUserCode(o.expressions) || runsUserCode(o.predicate)) {
		out |= c.keys(o, false) // the search for duplicates would run that code as a superuser
	}
	return out, recreate
}
