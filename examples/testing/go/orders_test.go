// A Go test that takes Kafka's address from the environment:
//
//	millstream cluster run -- go test -count=1 ./...
package orders

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestAnOrderArrivesAlthoughTheFirstAttemptToWriteItFails(t *testing.T) {
	bootstrap := os.Getenv("KAFKA_BOOTSTRAP_SERVERS")
	if bootstrap == "" {
		t.Fatal("KAFKA_BOOTSTRAP_SERVERS is not set: run `millstream cluster run -- go test ./...`")
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	fault := exec.Command("millstream", "faults", "add", "Produce", "--error", "NOT_LEADER_OR_FOLLOWER", "--times", "1")
	if output, err := fault.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}

	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.AllowAutoTopicCreation(),
		kgo.MetadataMinAge(100*time.Millisecond), // by default, a retry waits for up to five seconds
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	order := &kgo.Record{Topic: "orders", Value: []byte("one coffee")}
	if err := client.ProduceSync(ctx, order).FirstErr(); err != nil {
		t.Fatal(err)
	}

	fetches := client.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil {
		t.Fatal(err)
	}
	if received := string(fetches.Records()[0].Value); received != "one coffee" {
		t.Fatalf("received %q", received)
	}
}
