// Plain producers and consumers; see ../../client_table/README.md. This class also runs with kafka-clients 2.8.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Plain {
    static final Map<String, KafkaProducer<String, String>> producers = new ConcurrentHashMap<>();

    public static void main(String[] arguments) {
        // Avoids a deadlock: two threads must not load this class at the same time.
        Errors.values();
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            String[] words = lines.nextLine().split(" ", -1);
            new Thread(() -> run(words)).start();
        }
        System.exit(0);
    }

    static void run(String[] words) {
        String name = words[1];
        try {
            if (words[0].equals("produce")) {
                produce(name, words[2], Integer.parseInt(words[3]), words[4]);
            } else if (words[0].equals("work")) {
                work(name, words[2], words[3]);
            } else {
                consume(name, words[2], words[3]);
            }
            System.out.println(name + " done");
        } catch (Throwable error) {
            error.printStackTrace();
            System.out.println(name + " ended " + error);
        }
    }

    static void produce(String name, String topic, int partition, String value) throws Exception {
        var producer = producers.computeIfAbsent(
                name, unused -> new KafkaProducer<>(settings(name), new StringSerializer(), new StringSerializer()));
        producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
    }

    static void consume(String name, String topic, String rack) {
        Properties settings = settings(name);
        settings.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest", "client.rack", rack));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println(name + " read " + record.partition() + " " + record.offset());
            }
        }
    }

    static void work(String name, String topic, String group) {
        Properties settings = settings(name);
        settings.put("group.id", group);
        var worker = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        worker.subscribe(List.of(topic));
        while (true) {
            for (var record : worker.poll(Duration.ofSeconds(1))) {
                System.out.println(name + " read " + record.partition() + " " + record.offset());
            }
        }
    }

    static Properties settings(String name) {
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", System.getenv("BOOTSTRAP"), "client.id", name));
        if (System.getenv("IDEMPOTENCE") != null) {
            settings.put("enable.idempotence", "true");
        }
        String mechanism = System.getenv("LOGIN_MECHANISM");
        if (mechanism != null) {
            String login = String.format(
                    "org.apache.kafka.common.security.%s required username=\"%s\" password=\"%s\";",
                    mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule",
                    System.getenv("LOGIN_USER"), System.getenv("LOGIN_PASSWORD"));
            settings.putAll(Map.of(
                    "security.protocol", "SASL_SSL", "sasl.mechanism", mechanism, "sasl.jaas.config", login,
                    "ssl.truststore.type", "PEM", "ssl.truststore.location", System.getenv("LOGIN_CA")));
        }
        return settings;
    }
}
