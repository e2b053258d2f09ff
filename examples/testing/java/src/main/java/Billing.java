import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A service that writes an invoice for each order. */
class Billing implements Callable<Void> {
    private final Properties settings = new Properties();
    private volatile boolean isStopped;

    Billing(Properties connection) {
        settings.putAll(connection);
        settings.put("group.id", "billing");
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
    }

    @Override
    public Void call() throws Exception {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            consumer.subscribe(List.of("orders"));
            while (!isStopped) {
                var orders = consumer.poll(Duration.ofMillis(100));
                for (var order : orders) {
                    producer.send(new ProducerRecord<>("invoices", order.key(), "invoice for " + order.value())).get();
                }
                if (!orders.isEmpty()) {
                    consumer.commitSync();
                }
            }
        }
        return null;
    }

    void stop() {
        isStopped = true;
    }
}
