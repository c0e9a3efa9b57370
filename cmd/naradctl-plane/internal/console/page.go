package console

import (
	"net/url"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// pageSize must equal the constant in web/src/api.ts.
	pageSize = 50
	// Both headers hold a URL query that maps the names of list fields to numbers.
	offsetsHeader = "Console-Offsets"
	totalsHeader  = "Console-Totals"
)

// paginate cuts the lists named in offsets to one page each, and returns their full lengths. The cluster API returns
// these lists whole, and a plan can have an entry for every partition.
func paginate(res proto.Message, offsets string) string {
	if list, ok := res.(*planev1.ListMembersResponse); ok {
		for _, member := range list.GetMembers() {
			member.DrainBlockers = firstBlockers(member.GetDrainBlockers())
		}
	}
	m := res.ProtoReflect()
	query, _ := url.ParseQuery(offsets) // malformed pairs are ignored
	totals := url.Values{}
	for name := range query {
		field := m.Descriptor().Fields().ByName(protoreflect.Name(name))
		offset, err := strconv.Atoi(query.Get(name))
		if field == nil || !field.IsList() || err != nil || offset < 0 {
			continue
		}
		list := m.Mutable(field).List()
		totals.Set(name, strconv.Itoa(list.Len()))
		n := min(pageSize, max(0, list.Len()-offset))
		for i := range n {
			list.Set(i, list.Get(offset+i))
		}
		list.Truncate(n)
	}
	return totals.Encode()
}

// firstBlockers returns one page of blockers, starting with those that need an operator.
func firstBlockers(all []*planev1.DrainBlocker) (page []*planev1.DrainBlocker) {
	for _, needsOperator := range []bool{true, false} {
		for _, b := range all {
			if b.GetAct() == needsOperator && len(page) < pageSize {
				page = append(page, b)
			}
		}
	}
	return page
}
