import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** A Java test that takes Kafka's address from the environment: {@code millstream cluster run -- mvn -q test}. */
class OrdersTest {
    private static final String BOOTSTRAP = System.getenv("KAFKA_BOOTSTRAP_SERVERS");

    /** Each test begins with empty topics, and without the groups and faults of the last one. */
    @BeforeEach
    void reset() throws Exception {
        run("millstream", "cluster", "reset", "--keep-topics");
    }

    @Test
    void anOrderArrivesAlthoughTheFirstAttemptToWriteItFails() throws Exception {
        run("millstream", "faults", "add", "Produce", "--error", "NOT_LEADER_OR_FOLLOWER", "--times", "1");
        assertEquals("one coffee", orderAndReceive("one coffee", "billing"));
    }

    @Test
    void noOrderOfAnotherTestIsLeft() throws Exception {
        assertEquals("two teas", orderAndReceive("two teas", "audit"));
    }

    private static void run(String... command) throws Exception {
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes());
        assertEquals(0, process.waitFor(), output);
    }

    /** Writes an order, and returns the first one that the group reads. */
    private static String orderAndReceive(String order, String group) throws Exception {
        Map<String, Object> producerSettings = Map.of("bootstrap.servers", BOOTSTRAP);
        try (var producer = new KafkaProducer<>(producerSettings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", order)).get();
        }

        Map<String, Object> settings =
                Map.of("bootstrap.servers", BOOTSTRAP, "group.id", group, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            var records = consumer.poll(Duration.ofSeconds(10));
            while (records.isEmpty()) {
                records = consumer.poll(Duration.ofSeconds(10));
            }
            return records.iterator().next().value();
        }
    }
}
