// A Go test that takes Kafka's address from the environment:
//
//	millstream cluster run -- go test -count=1 ./...
package orders

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestAnOrderArrivesAlthoughTheFirstAttemptToWriteItFails(t *testing.T) {
	reset(t)
	fault := exec.Command("millstream", "faults", "add", "Produce", "--error", "NOT_LEADER_OR_FOLLOWER", "--times", "1")
	if output, err := fault.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	if received := orderAndReceive(t, "one coffee", "billing"); received != "one coffee" {
		t.Fatalf("received %q", received)
	}
}

func TestNoOrderOfAnEarlierTestIsLeft(t *testing.T) {
	reset(t)
	if received := orderAndReceive(t, "two teas", "audit"); received != "two teas" {
		t.Fatalf("received %q", received)
	}
}

// reset empties the topics, and removes the groups and faults of the last test.
func reset(t *testing.T) {
	control := os.Getenv("MILLSTREAM_CONTROL")
	if control == "" {
		t.Fatal("MILLSTREAM_CONTROL is not set: run `millstream cluster run -- go test ./...`")
	}
	response, err := http.Post("http://"+control+"/reset", "application/json", strings.NewReader(`{"keep_topics": true}`))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(response.Body)
		t.Fatalf("%s", reason)
	}
}

// orderAndReceive writes an order, and returns the first one that the group reads.
func orderAndReceive(t *testing.T, value, group string) string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.AllowAutoTopicCreation(),
		kgo.MetadataMinAge(100*time.Millisecond), // by default, a retry waits for up to five seconds
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics("orders"),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	order := &kgo.Record{Topic: "orders", Value: []byte(value)}
	if err := client.ProduceSync(ctx, order).FirstErr(); err != nil {
		t.Fatal(err)
	}

	fetches := client.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil {
		t.Fatal(err)
	}
	return string(fetches.Records()[0].Value)
}
