package postgresql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// This file reads the objects of a database that may depend on a locale. It locks no user's relation, and runs no
// user's code. Columns that only some versions have are read through to_jsonb.

// objectKind is the kind of an object, as objectsQuery returns it. All kinds without a constant are treated alike.
type objectKind string

const (
	btreeIndex      objectKind = "btree"
	invalidIndex    objectKind = "invalid"
	foreignKey      objectKind = "foreign key"
	generatedColumn objectKind = "generated"
	partitionKey    objectKind = "partition key"
	rangeColumn     objectKind = "range"
)

// object is an index, a constraint, a partition key or a column.
type object struct {
	kind objectKind
	name string
	// oid and file identify an index. A rebuild changes its file.
	oid, file uint32
	// recent means that it was defined after the promotion.
	recent          bool
	ordered, unique bool
	// opclasses, collations and types describe the keys. The type of an expression is zero.
	opclasses, collations, types []uint32
	// functions are the equality functions of a foreign key.
	functions              []uint32
	expressions, predicate []exprNode
}

// objectsQuery lists the objects that may depend on a locale. It omits temporary and unlogged relations, because a
// promotion leaves them empty. It includes the system catalogs' indexes. $1 is collationChange.Since.
const objectsQuery = `
with stored as (
	select oid from pg_class where relkind in ('r', 'm', 'p') and (relpersistence = 'p' or relhassubclass)
), objects(kind, name, oid, file, defined, ordered, is_unique, opclasses, collations, types, functions, tree, predicate)
as (
	select case when not (indisvalid and indisready) then 'invalid' when indisexclusion then 'exclusion'
			when amname = 'btree' then 'btree' else 'index' end,
		case when indisexclusion then format('constraint %I on %s', relname, indrelid::regclass)
			else format('index %s', indexrelid::regclass) end,
		indexrelid, relfilenode, i.xmin, amname <> 'hash', indisunique,
		array(select indclass[k] from generate_series(0, indnkeyatts - 1) k order by k),
		array(select indcollation[k] from generate_series(0, indnkeyatts - 1) k order by k),
		array(select coalesce((select atttypid from pg_attribute where attrelid = indrelid and attnum = indkey[k]), 0)
			from generate_series(0, indnkeyatts - 1) k order by k),
		null::oid[], indexprs::text, indpred::text
	from pg_index i join pg_class c on c.oid = indexrelid join pg_am am on am.oid = relam
	where relkind = 'i' and relpersistence = 'p' and indislive
union all
	select 'partition key', format('the partition key of %s', partrelid::regclass), 0, 0, p.xmin, partstrat = 'r', false,
		array(select partclass[k] from generate_series(0, partnatts - 1) k order by k),
		array(select partcollation[k] from generate_series(0, partnatts - 1) k order by k),
		array(select coalesce((select atttypid from pg_attribute where attrelid = partrelid and attnum = partattrs[k]), 0)
			from generate_series(0, partnatts - 1) k order by k),
		null, partexprs::text, null
	from pg_partitioned_table p join pg_class c on c.oid = partrelid
	where relpersistence <> 't' and partrelid in (select inhparent from pg_inherits)
union all
	select 'check', format('constraint %I on %s', conname,
			case when contypid <> 0 then 'domain ' || contypid::regtype else conrelid::regclass::text end),
		0, 0, xmin, false, false, null, null, null, null, conbin::text, null
	from pg_constraint
	where contype = 'c' and oid >= 16384 and (contypid <> 0 or conrelid in (table stored))
union all
	select 'foreign key', format('constraint %I on %s', conname, conrelid::regclass), 0, 0, xmin, false, false, null,
		columns.collations, columns.types,
		array(select oprcode::oid from pg_operator where oid = any(conpfeqop)), null, null
	from pg_constraint, lateral (
		select array_agg(attcollation), array_agg(atttypid) from pg_attribute
		where attrelid = conrelid and attnum = any(conkey) or attrelid = confrelid and attnum = any(confkey)
	) columns(collations, types)
	where contype = 'f' and conparentid = 0 and conrelid in (table stored)
union all
	select 'generated', format('generated column %I of %s', attname, attrelid::regclass), 0, 0, d.xmin, false, false,
		null, null, null, null, adbin::text, null
	from pg_attrdef d join pg_attribute on attrelid = adrelid and attnum = adnum
	where attrelid in (table stored) and (attgenerated = 's' or attgenerated <> '' and exists(
		select from pg_constraint where conrelid = attrelid and contype in ('c', 'n') and attnum = any(conkey)))
union all
	select 'range', format('the ranges in column %I of %s', attname, attrelid::regclass), 0, 0, xmin, false, false,
		null, null, array[atttypid], null, null, null
	from pg_attribute
	where exists(select from pg_range where rngtypid >= 16384)
		and atttypid >= 16384 and not attisdropped and attrelid in (table stored)
)
select kind, name, oid, file, $1::text <> '0' and age(defined) between 0 and age($1::text::xid), ordered, is_unique,
	opclasses, collations, types, functions, coalesce(tree, ''), coalesce(predicate, '')
from objects order by name collate "C"`

// extensionOf returns an SQL expression for the name of the extension that owns the row x of a catalog, or "".
func extensionOf(catalog string) string {
	return `coalesce((select extname::text from pg_depend join pg_extension e on e.oid = refobjid
		where classid = '` + catalog + `'::regclass and objid = x.oid and deptype = 'e'), '')`
}

// readObjects returns a database's objects, and the catalog that they refer to, from one snapshot.
func readObjects(ctx context.Context, conn *pgx.Conn, since uint32) (objects []*object, c *catalog, err error) {
	// Compiling these queries would take longer than running them.
	if _, err := conn.Exec(ctx, "begin isolation level repeatable read read only; set local jit = off"); err != nil {
		return nil, nil, err
	}
	rows, _ := conn.Query(ctx, objectsQuery, fmt.Sprint(since)) // CollectRows returns the error
	objects, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (*object, error) {
		var o object
		var tree, predicate string
		err := row.Scan(&o.kind, &o.name, &o.oid, &o.file, &o.recent, &o.ordered, &o.unique, &o.opclasses,
			&o.collations, &o.types, &o.functions, &tree, &predicate)
		o.expressions, o.predicate = parseNodes(tree), parseNodes(predicate)
		return &o, err
	})
	if err != nil {
		return nil, nil, err
	}
	var functions, types []uint32
	for _, o := range objects {
		nodes := slices.Concat(o.expressions, o.predicate)
		functions, types = append(functions, o.functions...), append(append(types, o.types...), typesIn(nodes)...)
		for _, n := range nodes {
			functions = append(functions, n.function())
		}
	}
	c = &catalog{
		collations: map[uint32]collation{}, opclasses: map[uint32]opclass{}, functions: map[uint32]function{},
		compared: map[uint32]libraries{}, bounded: map[uint32]libraries{},
	}
	if err := c.readCollations(ctx, conn); err != nil {
		return nil, nil, err
	}
	if err := c.readCode(ctx, conn, functions); err != nil {
		return nil, nil, err
	}
	if err := c.readTypes(ctx, conn, types); err != nil {
		return nil, nil, err
	}
	_, err = conn.Exec(ctx, "commit")
	return objects, c, err
}

func oidArray(oids []uint32) string {
	distinct := slices.Compact(slices.Sorted(slices.Values(oids)))
	return strings.NewReplacer("[", "{", "]", "}", " ", ",").Replace(fmt.Sprint(distinct))
}

func (c *catalog) readCollations(ctx context.Context, conn *pgx.Conn) error {
	rows, _ := conn.Query(ctx, `
		select oid, false, collisdeterministic, collprovider::text, coalesce(collcollate::text, ''),
			coalesce(collctype::text, ''), case collprovider when 'b' then to_jsonb(c) ->> 'colllocale' else '' end
		from pg_collation c where collprovider <> 'd'
		union all select c.oid, true, true, coalesce(to_jsonb(d) ->> 'datlocprovider', 'c'), datcollate::text,
			datctype::text, coalesce(to_jsonb(d) ->> 'datlocale', '')
		from pg_collation c, pg_database d where collprovider = 'd' and datname = current_database()`)
	var oid uint32
	var isDefault, deterministic bool
	var provider, collate, ctype, locale string
	_, err := pgx.ForEachRow(rows, []any{&oid, &isDefault, &deterministic, &provider, &collate, &ctype, &locale},
		func() error {
			if provider == "i" && !isDefault {
				collate, ctype = "", "" // version 14 keeps ICU's locale there
			}
			c.collations[oid] = collation{localeLibraries(provider, collate, ctype, locale), deterministic}
			if isDefault {
				c.base = c.collations[oid].libraries
			}
			return nil
		})
	return err
}

// readCode reads all operator classes and the given functions.
func (c *catalog) readCode(ctx context.Context, conn *pgx.Conn, functions []uint32) error {
	var oid uint32
	var class opclass
	rows, _ := conn.Query(ctx, `select x.oid, opcname::text, amname::text, `+extensionOf("pg_opclass")+`, opcintype,
			typtype = 'p'
		from pg_opclass x join pg_am am on am.oid = opcmethod join pg_type t on t.oid = opcintype`)
	_, err := pgx.ForEachRow(rows,
		[]any{&oid, &class.name, &class.method, &class.extension, &class.input, &class.polymorphic}, func() error {
			c.opclasses[oid] = class
			return nil
		})
	if err != nil {
		return err
	}
	var f function
	rows, _ = conn.Query(ctx, `select oid, proname::text, case when oid < 16384 then prosrc else '' end, `+
		extensionOf("pg_proc")+`, exists(select from pg_type t where t.oid = any(proargtypes) and typtype = 'p')
		from pg_proc x where oid = any($1::text::oid[])`, oidArray(functions))
	_, err = pgx.ForEachRow(rows, []any{&oid, &f.name, &f.symbol, &f.extension, &f.polymorphic}, func() error {
		c.functions[oid] = f
		return nil
	})
	return err
}

// readTypes looks through domains, arrays, composite types and ranges, to any depth.
func (c *catalog) readTypes(ctx context.Context, conn *pgx.Conn, types []uint32) error {
	rows, _ := conn.Query(ctx, `
		with recursive part(root, type, coll, class, bound) as (
			select t, t, 0::oid, 0::oid, false from unnest($1::text::oid[]) t
		union
			select root, nested.* from part join pg_type t on t.oid = part.type, lateral (
				select typbasetype, 0::oid, 0::oid, bound where typbasetype <> 0
				union all select typelem, 0, 0, bound where typelem <> 0
				union all select atttypid, attcollation, 0, bound from pg_attribute
					where attrelid = typrelid and attnum > 0 and not attisdropped
				union all select rngsubtype, rngcollation, rngsubopc, true from pg_range where rngtypid = t.oid
				union all select rngtypid, 0, 0, bound from pg_range where rngmultitypid = t.oid) nested
		)
		select root, type, coll, class, bound, typtype = 'b' and not (typelem <> 0 and typlen = -1), `+
		extensionOf("pg_type")+` from part join pg_type x on x.oid = part.type`, oidArray(types))
	var root, part, collation, class uint32
	var bound, hasCode bool
	var extension string
	_, err := pgx.ForEachRow(rows, []any{&root, &part, &collation, &class, &bound, &hasCode, &extension}, func() error {
		uses := c.collation(collation, true) | c.code(class, c.opclasses[class].extension)
		if part == jsonbType {
			uses |= c.base
		} else if hasCode {
			uses |= c.code(part, extension)
		}
		if c.compared[root] |= uses; bound {
			c.bounded[root] |= uses
		}
		return nil
	})
	return err
}
