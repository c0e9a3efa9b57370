package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/naradctl/naradctl-plane/test/bench/workload"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const streams = 12

type stream struct {
	conn     *nats.Conn
	js       jetstream.JetStream
	name     string
	consumer jetstream.Consumer
}

type server struct {
	streams []stream
	batches atomic.Int64
}

// measureLog makes as many streams as a topic has partitions, each with a consumer, and runs one measurement.
func measureLog(ctx context.Context, address, measurement string) {
	var spec workload.Spec
	must.Do(json.Unmarshal([]byte(measurement), &spec))
	s := &server{}
	for i := range streams {
		s.streams = append(s.streams, open(ctx, address, fmt.Sprintf("bench-%d-%d", os.Getpid(), i)))
	}
	r, err := workload.Run(ctx, spec, s)
	for _, k := range s.streams {
		err = errors.Join(err, k.js.DeleteStream(ctx, k.name))
		k.conn.Close()
	}
	must.Do(err)
	must.Do(json.NewEncoder(os.Stdout).Encode(r))
}

func open(ctx context.Context, address, name string) stream {
	k := stream{name: name}
	k.conn = must.Get(nats.Connect(address, nats.RetryOnFailedConnect(true), nats.MaxReconnects(100),
		nats.ReconnectWait(50*time.Millisecond)))
	k.js = must.Get(jetstream.New(k.conn))
	for attempt := 0; ; attempt++ { // the server may still be starting
		js, err := k.js.CreateStream(ctx, jetstream.StreamConfig{
			Name: name, Subjects: []string{name}, Storage: jetstream.FileStorage, AllowAtomicPublish: true,
		})
		if err == nil {
			k.consumer = must.Get(js.CreateConsumer(ctx, jetstream.ConsumerConfig{
				Durable: "g", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 50_000,
			}))
			return k
		}
		if attempt == 100 {
			must.Do(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// Produce publishes several records as one atomic batch, which the server syncs once.
func (s *server) Produce(ctx context.Context, worker int, records [][]byte) error {
	k := s.streams[worker%streams]
	if len(records) == 1 {
		_, err := k.js.Publish(ctx, k.name, records[0])
		return err
	}
	id := strconv.FormatInt(s.batches.Add(1), 10)
	for i, r := range records {
		m := &nats.Msg{Subject: k.name, Data: r, Header: nats.Header{
			"Nats-Batch-Id": {id}, "Nats-Batch-Sequence": {strconv.Itoa(i + 1)},
		}}
		if i < len(records)-1 {
			if err := k.conn.PublishMsg(m); err != nil {
				return err
			}
			continue
		}
		m.Header["Nats-Batch-Commit"] = []string{"1"}
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		answer, err := k.conn.RequestMsgWithContext(ctx, m)
		if err != nil {
			return err
		}
		if !bytes.Contains(answer.Data, []byte(`"count":`)) {
			return fmt.Errorf("a batch was not taken: %s", answer.Data)
		}
	}
	return nil
}

// Consume acknowledges every record, but waits only for the last acknowledgement.
func (s *server) Consume(_ context.Context, worker, most int) ([][]byte, func(context.Context) error, error) {
	b, err := s.streams[worker%streams].consumer.Fetch(most, jetstream.FetchMaxWait(200*time.Millisecond))
	if err != nil {
		return nil, nil, err
	}
	var records [][]byte
	var all []jetstream.Msg
	for m := range b.Messages() {
		records, all = append(records, m.Data()), append(all, m)
	}
	if err := b.Error(); err != nil && !errors.Is(err, nats.ErrTimeout) {
		return nil, nil, err
	}
	return records, func(ctx context.Context) error {
		for _, m := range all[:len(all)-1] {
			if err := m.Ack(); err != nil {
				return err
			}
		}
		return all[len(all)-1].DoubleAck(ctx)
	}, nil
}
