package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

type saramaClient struct{}

func init() {
	sarama.Logger = log.Default()
}

func (saramaClient) produce(name, topic string, partition int32, value string) {
	producer := producerOf(name, func() (sarama.SyncProducer, error) {
		config := saramaConfig(name)
		config.Producer.Return.Successes = true // a SyncProducer requires it
		config.Producer.Partitioner = sarama.NewManualPartitioner
		if os.Getenv("IDEMPOTENCE") != "" {
			config.Producer.Idempotent, config.Producer.RequiredAcks, config.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
		}
		return sarama.NewSyncProducer(brokers, config)
	})
	record := &sarama.ProducerMessage{Topic: topic, Partition: partition, Value: sarama.StringEncoder(value)}
	_, _, err := producer.SendMessage(record)
	check(err)
}

func (saramaClient) consume(name, topic, rack string) {
	config := saramaConfig(name)
	config.RackID = rack
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group := must(sarama.NewConsumerGroup(brokers, name, config))
	for { // Consume returns at each rebalance
		check(group.Consume(context.Background(), []string{topic}, reporter{name}))
	}
}

func saramaConfig(name string) *sarama.Config {
	config := sarama.NewConfig()
	config.ClientID = name
	if mechanism != "" {
		config.Net.TLS.Enable, config.Net.TLS.Config = true, tlsConfig()
		login := &config.Net.SASL
		login.Enable, login.Mechanism, login.User, login.Password = true, sarama.SASLMechanism(mechanism), user, password
		login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramLogin{} }
	}
	return config
}

type reporter struct{ name string }

func (reporter) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (reporter) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (r reporter) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		fmt.Println(r.name, "read", record.Partition, record.Offset)
		session.MarkMessage(record, "")
	}
	return nil
}

// sarama leaves SCRAM to the application.
type scramLogin struct{ *scram.ClientConversation }

func (login *scramLogin) Begin(user, password, authorizationID string) error {
	hashes := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	login.ClientConversation = must(hashes[mechanism].NewClient(user, password, authorizationID)).NewConversation()
	return nil
}
