// Share groups: members get single records, and accept or release them.

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

class ShareGroups {
    static void addTo(Map<String, JavaClient.Operation> operations) {
        operations.put("share", ShareGroups::share);
        operations.put("work", ShareGroups::work);
    }

    /** Workers run `count` jobs, whose values are a number and a duration in ms. Returns the jobs of each worker. */
    static Object work(JsonNode command) throws Exception {
        Set<String> done = ConcurrentHashMap.newKeySet();
        Callable<List<String>> worker = () -> runJobs(command, done);
        int workers = command.get("workers").asInt();
        ExecutorService threads = Executors.newFixedThreadPool(workers);
        List<List<String>> byWorker = new ArrayList<>();
        try {
            for (Future<List<String>> ran : threads.invokeAll(Collections.nCopies(workers, worker))) {
                byWorker.add(ran.get());
            }
        } finally {
            threads.shutdown();
        }
        return byWorker;
    }

    /** Ends when all jobs are done, or when this worker has had none for a long time. */
    static List<String> runJobs(JsonNode command, Set<String> done) throws InterruptedException {
        List<String> ran = new ArrayList<>();
        long deadline = System.nanoTime() + Records.TIMEOUT_NS;
        try (KafkaShareConsumer<byte[], byte[]> consumer = subscribed(command)) {
            while (done.size() < command.get("count").asInt() && System.nanoTime() < deadline) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Records.POLL)) {
                    String job = new String(record.value(), StandardCharsets.UTF_8);
                    Thread.sleep(Long.parseLong(job.split(" ")[1]));
                    ran.add(job);
                    done.add(job);
                    consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                    deadline = System.nanoTime() + Records.TIMEOUT_NS;
                }
            }
        }
        return ran;
    }

    static KafkaShareConsumer<byte[], byte[]> subscribed(JsonNode command) {
        Map<String, Object> own = Map.of(
                "group.id", JavaClient.text(command, "group"),
                "share.acknowledgement.mode", "explicit");
        KafkaShareConsumer<byte[], byte[]> consumer = new KafkaShareConsumer<>(
                JavaClient.settings(command, own), new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(JavaClient.text(command, "topic")));
        return consumer;
    }

    /** Accepts `count` records at their second delivery. Returns the number of deliveries of each value. */
    static Object share(JsonNode command) {
        int count = command.get("count").asInt();
        Map<String, Integer> accepted = new TreeMap<>();
        long deadline = System.nanoTime() + Records.TIMEOUT_NS;
        try (KafkaShareConsumer<byte[], byte[]> consumer = subscribed(command)) {
            while (accepted.size() < count) {
                if (System.nanoTime() > deadline) {
                    throw new IllegalStateException("only " + accepted.size() + " records were delivered twice");
                }
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Records.POLL)) {
                    int deliveries = record.deliveryCount().orElseThrow();
                    if (deliveries == 1) {
                        consumer.acknowledge(record, AcknowledgeType.RELEASE);
                    } else {
                        consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                        accepted.put(new String(record.value(), StandardCharsets.UTF_8), deliveries);
                    }
                }
                consumer.commitSync().values().forEach(failure -> failure.ifPresent(error -> { throw error; }));
            }
        }
        return accepted;
    }
}
