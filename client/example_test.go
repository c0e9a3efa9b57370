package client_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/naradctl/naradctl-plane/client"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Produce and consume records. The examples need a cluster, such as "naradctl-plane dev" with
// NARADPLANE_ADDR=localhost:7400.
func Example() {
	ctx := context.Background()
	c, err := client.New(client.Options{Controllers: []string{os.Getenv("NARADPLANE_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Topics().CreateTopic(ctx, &planev1.CreateTopicRequest{Name: "orders", Partitions: 3}); err != nil {
		log.Fatal(err)
	}

	producer := c.Producer("orders", client.ProducerOptions{})
	for _, event := range []string{"created", "paid"} {
		if _, err := producer.Send(ctx, []byte("order-7"), []byte(event)); err != nil {
			log.Fatal(err)
		}
	}
	if err := producer.Close(ctx); err != nil { // returns when every record is durable
		log.Fatal(err)
	}

	consumer := c.Consumer("orders", client.ConsumerOptions{Group: "billing"})
	for range 2 {
		m, err := consumer.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s %s (delivery %d)\n", m.Key, m.Value, m.DeliveryCount)
		m.Ack()
	}
	if err := consumer.Close(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// order-7 created (delivery 1)
	// order-7 paid (delivery 1)
}

func ExampleClient_WatchRoutes() {
	ctx := context.Background()
	c, err := client.New(client.Options{Controllers: []string{os.Getenv("NARADPLANE_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Topics().CreateTopic(ctx, &planev1.CreateTopicRequest{Name: "users", Partitions: 2}); err != nil {
		log.Fatal(err)
	}

	owners := map[uint32]string{}
	for event, err := range c.WatchRoutes(ctx, client.WatchOptions{Topics: []string{"users"}}) {
		if err != nil {
			log.Fatal(err)
		}
		if event.Reset {
			clear(owners)
		}
		for _, change := range event.Changes {
			if a := change.GetAssignment(); a.GetOwner() != "" {
				owners[a.GetPartition().GetIndex()] = a.GetOwner()
			}
		}
		if len(owners) == 2 {
			break // a proxy would keep watching
		}
	}
	fmt.Println(len(owners), "partitions have an owner")
	// Output: 2 partitions have an owner
}

func ExampleReasonOf() {
	c, err := client.New(client.Options{Controllers: []string{os.Getenv("NARADPLANE_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	_, err = c.Topics().DescribeTopic(context.Background(), &planev1.DescribeTopicRequest{Name: "missing"})
	fmt.Println(client.ReasonOf(err))
	// Output: ERROR_REASON_NOT_FOUND
}
