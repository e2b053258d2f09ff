import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Run with {@code millstream cluster run --setup millstream.yaml -- mvn -q test}. */
@Timeout(120)
class OrdersTest {
    private static Billing billing;
    private static FutureTask<Void> running;

    /** The service runs during all tests, with the permissions that it has in production. */
    @BeforeAll
    static void startService() throws Exception {
        Properties settings = settingsOf("billing");
        settings.put("heartbeat.interval.ms", "200"); // a reset waits for the next heartbeat
        billing = new Billing(settings);
        running = new FutureTask<>(billing);
        new Thread(running).start();
    }

    @AfterAll
    static void stopService() throws Exception {
        billing.stop();
        running.get();
    }

    /** Each test begins with empty topics and without faults. The reset returns when the service reads again. */
    @BeforeEach
    void reset() throws Exception {
        run("millstream", "cluster", "reset", "--keep-topics");
    }

    @Test
    void eachOrderIsBilledOnce() throws Exception {
        send("shop", "orders", "one coffee");
        send("shop", "orders", "two teas");
        assertEquals(List.of("invoice for one coffee", "invoice for two teas"), invoices(2));
    }

    @Test
    void anOrderIsBilledAlthoughTheFirstAttemptToWriteItFails() throws Exception {
        run("millstream", "faults", "add", "Produce", "--error", "NOT_LEADER_OR_FOLLOWER", "--times", "1");
        send("shop", "orders", "a cake");
        assertEquals(List.of("invoice for a cake"), invoices(1));
    }

    @Test
    void theShopCannotWriteInvoices() {
        var error = assertThrows(ExecutionException.class, () -> send("shop", "invoices", "free coffee"));
        assertInstanceOf(TopicAuthorizationException.class, error.getCause());
    }

    /** The address of the cluster, and the login of a user of millstream.yaml. */
    private static Properties settingsOf(String user) throws Exception {
        Properties settings = new Properties();
        try (var file = Files.newBufferedReader(Path.of(System.getenv("MILLSTREAM_USERS"), user + ".properties"))) {
            settings.load(file);
        }
        return settings;
    }

    private static void run(String... command) throws Exception {
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes());
        assertEquals(0, process.waitFor(), output);
    }

    private static void send(String user, String topic, String value) throws Exception {
        try (var producer = new KafkaProducer<>(settingsOf(user), new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, "table 7", value)).get();
        }
    }

    /** Waits for at least so many invoices, and returns them. */
    private static List<String> invoices(int count) throws Exception {
        try (var consumer = new KafkaConsumer<>(settingsOf("shop"), new StringDeserializer(), new StringDeserializer())) {
            var partitions = consumer.partitionsFor("invoices").stream()
                    .map(each -> new TopicPartition(each.topic(), each.partition()))
                    .toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            List<String> values = new ArrayList<>();
            while (values.size() < count) {
                if (running.isDone()) {
                    running.get(); // throws the error of the service, such as a missing permission
                }
                consumer.poll(Duration.ofMillis(100)).forEach(each -> values.add(each.value()));
            }
            return values;
        }
    }
}
