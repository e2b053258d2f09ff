package main

import (
	"context"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type franzClient struct{}

func (franzClient) produce(name, topic string, partition int32, value string) {
	producer := producerOf(name, func() (*kgo.Client, error) {
		return newFranz(name, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	})
	record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
	check(producer.ProduceSync(context.Background(), record).FirstErr())
}

func (franzClient) consume(name, topic, rack string) {
	poll(name, must(newFranz(name, kgo.ConsumerGroup(name), kgo.ConsumeTopics(topic), kgo.Rack(rack))))
}

func (franzClient) work(name, topic, group string) {
	poll(name, must(newFranz(name, kgo.ShareGroup(group), kgo.ConsumeTopics(topic))))
}

func poll(name string, consumer *kgo.Client) {
	for {
		fetches := consumer.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(name, "read", record.Partition, record.Offset) })
	}
}

func newFranz(name string, options ...kgo.Opt) (*kgo.Client, error) {
	logger := kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, func() string { return name + " " })
	options = append(options, kgo.SeedBrokers(brokers...), kgo.ClientID(name), kgo.WithLogger(logger))
	if mechanism != "" {
		logins := map[string]sasl.Mechanism{
			"PLAIN":         plain.Auth{User: user, Pass: password}.AsMechanism(),
			"SCRAM-SHA-256": scram.Auth{User: user, Pass: password}.AsSha256Mechanism(),
			"SCRAM-SHA-512": scram.Auth{User: user, Pass: password}.AsSha512Mechanism(),
		}
		options = append(options, kgo.DialTLSConfig(tlsConfig()), kgo.SASL(logins[mechanism]))
	}
	return kgo.NewClient(options...)
}
