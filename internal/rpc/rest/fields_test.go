package rest

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// A request with a million elements is refused, or decoded only far enough for its handler to refuse it.
func TestElementsAreCounted(t *testing.T) {
	const many = 1_000_000
	receipts, records := &nodev1.AckRequest{Topic: "t", Receipts: make([]string, many)},
		&nodev1.ProduceRequest{Topic: "t"}
	for range many {
		records.Records = append(records.Records, &nodev1.ProduceRecord{})
	}
	binary, text := codecs(32 << 20)[0], codecs(32 << 20)[1]
	encode := func(m proto.Message) *bytes.Buffer {
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return bytes.NewBuffer(b)
	}
	var produce nodev1.ProduceRequest
	if err := binary.UnmarshalRead(t.Context(), encode(records), &produce); err != nil ||
		len(produce.GetRecords()) <= maxElements || len(produce.GetRecords()) > maxFields {
		t.Errorf("%d records were decoded: %v", len(produce.GetRecords()), err)
	}
	var ack nodev1.AckRequest
	if err := binary.UnmarshalRead(t.Context(), encode(receipts), &ack); err != nil ||
		len(ack.GetReceipts()) > maxFields {
		t.Errorf("%d receipts were decoded: %v", len(ack.GetReceipts()), err)
	}
	watch := &planev1.WatchRoutesRequest{Topics: make([]string, many)}
	if err := binary.UnmarshalRead(t.Context(), encode(watch), &planev1.WatchRoutesRequest{}); err == nil {
		t.Error("a list that no handler counts was decoded in part, or whole")
	}
	beat := &planev1.HeartbeatRequest{}
	for range 200_000 {
		beat.Sizes = append(beat.Sizes, &planev1.PartitionSize{})
	}
	var got planev1.HeartbeatRequest
	if err := binary.UnmarshalRead(t.Context(), encode(beat), &got); err != nil || len(got.GetSizes()) != 200_000 {
		t.Errorf("of an agent's 200,000 partitions %d arrived: %v", len(got.GetSizes()), err)
	}
	body := `{"topic":"t","records":[{}` + strings.Repeat(",{}", many) + `]}`
	if err := text.UnmarshalRead(t.Context(), bytes.NewBufferString(body), &nodev1.ProduceRequest{}); err == nil {
		t.Error("a million records in JSON were decoded")
	}
}

// A REST body has the same bounds.
func TestElementsOfABodyAreCounted(t *testing.T) {
	list := func(field string, n int) []byte {
		return []byte(`{"` + field + `":[""` + strings.Repeat(`,""`, n-1) + `]}`)
	}
	if err := decodeJSON(list("topics", maxFields), &planev1.WatchRoutesRequest{}); err != nil {
		t.Error(err)
	}
	if decodeJSON(list("topics", maxFields+1), &planev1.WatchRoutesRequest{}) == nil {
		t.Error("a list that no handler counts exceeded the bound")
	}
	if err := decodeJSON(list("receipts", maxFields+1), &nodev1.AckRequest{}); err != nil {
		t.Errorf("the handler cannot report its own limit: %v", err)
	}
	if decodeJSON(list("receipts", maxCommas+2), &nodev1.AckRequest{}) == nil {
		t.Error("a body with too many commas was decoded")
	}
}
