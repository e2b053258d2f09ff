// Producers and consumers of the history checker, which stay open between commands; see ../../histories/README.md.

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

class Sessions {
    interface Operation {
        Object run(Sessions session, JsonNode command) throws Exception;
    }

    static final Map<String, Sessions> OPEN = new ConcurrentHashMap<>();

    KafkaProducer<String, String> producer;
    KafkaConsumer<String, String> consumer;
    KafkaShareConsumer<String, String> shareConsumer;

    static void addTo(Map<String, JavaClient.Operation> operations) {
        Map<String, Operation> own = Map.of(
                "open", Sessions::open,
                "send", Sessions::send,
                "begin", Sessions::begin,
                "end", Sessions::end,
                "poll", Sessions::poll,
                "commit", Sessions::commit,
                "close", Sessions::close);
        own.forEach((name, operation) -> operations.put(name, whole -> {
            JsonNode command = whole.get("session");
            return operation.run(OPEN.computeIfAbsent(command.get("name").asText(), unused -> new Sessions()), command);
        }));
    }

    Object open(JsonNode command) {
        if (command.has("subscribe") || command.has("assign")) {
            openConsumer(command);
        }
        if (command.has("idempotent")) {
            openProducer(command);
        }
        return null;
    }

    static Map<String, Object> settings(JsonNode command, Map<String, String> namesOfArguments) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", command.get("bootstrap").asText()));
        namesOfArguments.forEach((setting, argument) -> {
            if (command.has(argument)) {
                settings.put(setting, command.get(argument).asText());
            }
        });
        return settings;
    }

    void openProducer(JsonNode command) {
        Map<String, Object> settings = settings(command, Map.of(
                "enable.idempotence", "idempotent",
                "compression.type", "codec",
                "transactional.id", "transactional_id",
                "transaction.timeout.ms", "transaction_timeout_ms"));
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        if (command.has("transactional_id")) {
            producer.initTransactions();
        }
    }

    void openConsumer(JsonNode command) {
        Map<String, Object> settings = settings(command, Map.of(
                "group.id", "group", "fetch.max.bytes", "fetch_bytes", "max.partition.fetch.bytes", "fetch_bytes"));
        List<String> topics = new ArrayList<>();
        command.path("subscribe").forEach(topic -> topics.add(topic.asText()));
        String protocol = command.path("protocol").asText("classic");
        if (protocol.equals("share")) {
            shareConsumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            shareConsumer.subscribe(topics);
            return;
        }
        settings.put("group.protocol", protocol);
        settings.put("auto.offset.reset", "earliest");
        settings.put("isolation.level", command.get("read_committed").asBoolean() ? "read_committed" : "read_uncommitted");
        if (topics.isEmpty() || command.has("transactional_id")) {
            settings.put("enable.auto.commit", false);
        }
        consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        if (topics.isEmpty()) {
            consumer.assign(offsets(command.get("assign")).keySet());
            consumer.seekToBeginning(consumer.assignment());
        } else {
            consumer.subscribe(topics);
        }
    }

    static Map<TopicPartition, OffsetAndMetadata> offsets(JsonNode positions) {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (JsonNode each : positions) {
            TopicPartition partition = new TopicPartition(each.get("topic").asText(), each.get("partition").asInt());
            offsets.put(partition, new OffsetAndMetadata(each.path("offset").asLong()));
        }
        return offsets;
    }

    Object send(JsonNode command) throws InterruptedException {
        List<Future<RecordMetadata>> pending = new ArrayList<>();
        for (JsonNode each : command.get("records")) {
            ProducerRecord<String, String> record = new ProducerRecord<>(
                    each.get("topic").asText(),
                    each.get("partition").asInt(),
                    each.get("key").textValue(),
                    each.get("value").textValue());
            record.headers().add("id", each.get("id").asText().getBytes(StandardCharsets.UTF_8));
            try {
                pending.add(producer.send(record));
            } catch (RuntimeException raised) {
                pending.add(CompletableFuture.failedFuture(raised));
            }
            Thread.sleep(command.get("pause_ms").asLong());
        }
        List<Object> results = new ArrayList<>();
        for (Future<RecordMetadata> each : pending) {
            try {
                results.add(Map.of("offset", each.get().offset()));
            } catch (ExecutionException raised) {
                results.add(Map.of("error", String.valueOf(raised.getCause())));
            }
        }
        return results;
    }

    Object begin(JsonNode command) {
        producer.beginTransaction();
        return null;
    }

    /** Returns whether the transaction was committed. After an abort, the consumer reads its records again. */
    Object end(JsonNode command) {
        if (command.has("offsets")) {
            producer.sendOffsetsToTransaction(offsets(command.get("offsets")), consumer.groupMetadata());
        }
        if (command.get("commit").asBoolean()) {
            producer.commitTransaction();
            return true;
        }
        producer.abortTransaction();
        offsets(command.path("rewind")).forEach((partition, first) -> consumer.seek(partition, first.offset()));
        return false;
    }

    Object poll(JsonNode command) {
        Duration wait = Duration.ofMillis(command.get("wait_ms").asLong());
        List<Object> records = new ArrayList<>();
        for (ConsumerRecord<String, String> each : consumer != null ? consumer.poll(wait) : shareConsumer.poll(wait)) {
            Header id = each.headers().lastHeader("id");
            Map<String, Object> record = new HashMap<>(
                    Map.of("topic", each.topic(), "partition", each.partition(), "offset", each.offset()));
            record.put("id", id == null ? "" : new String(id.value(), StandardCharsets.UTF_8));
            record.put("key", each.key());
            record.put("value", each.value());
            records.add(record);
        }
        return Map.of("records", records);
    }

    Object commit(JsonNode command) {
        consumer.commitSync(offsets(command.get("offsets")));
        return null;
    }

    Object close(JsonNode command) {
        OPEN.remove(command.get("name").asText());
        if (producer != null) {
            producer.close(Duration.ZERO);
        }
        if (consumer != null) {
            consumer.close();
        }
        if (shareConsumer != null) {
            shareConsumer.close();
        }
        return null;
    }
}
