// The Java client (kafka-clients). It reads commands as JSON lines from standard input. All clients in this directory
// have the same operations; see ../README.md.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.protocol.Errors;

public class JavaClient {
    interface Operation {
        /** Returns the "result" of the response, or null. */
        Object run(JsonNode command) throws Exception;
    }

    static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) throws Exception {
        PrintStream responses = System.out;
        System.setOut(System.err);
        Map<String, Operation> operations = new HashMap<>();
        Records.addTo(operations);
        Transactions.addTo(operations);
        Groups.addTo(operations);
        ShareGroups.addTo(operations);
        Administration.addTo(operations);
        Sessions.addTo(operations);
        ExecutorService concurrently = Executors.newCachedThreadPool();
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            JsonNode command = JSON.readTree(line);
            Runnable respond = () -> {
                responses.println(JSON.valueToTree(execute(operations, command)).toString());
                responses.flush();
            };
            if (command.has("tag")) {
                concurrently.execute(respond);
            } else {
                respond.run();
            }
        }
        System.exit(0);
    }

    static Map<String, Object> execute(Map<String, Operation> operations, JsonNode command) {
        Map<String, Object> response = new HashMap<>();
        response.put("tag", command.get("tag"));
        try {
            response.put("result", operations.get(command.get("operation").asText()).run(command));
        } catch (Exception raised) {
            Throwable cause = raised;
            while (wraps(cause) && cause.getCause() != null) {
                cause = cause.getCause();
            }
            response.put("error", nameOf(cause));
            response.put("message", String.valueOf(cause));
        }
        return response;
    }

    static boolean wraps(Throwable raised) {
        return raised instanceof ExecutionException
                || raised instanceof CompletionException
                || raised.getClass() == KafkaException.class;
    }

    static String nameOf(Throwable cause) {
        Errors error = Errors.forException(cause);
        return error == Errors.UNKNOWN_SERVER_ERROR ? cause.getClass().getSimpleName() : error.name();
    }

    /** The common settings of all clients, the given ones, and those in the command. */
    static Map<String, Object> settings(JsonNode command, Map<String, Object> own) {
        Map<String, Object> settings = new HashMap<>(own);
        settings.put("bootstrap.servers", command.get("bootstrap").asText());
        settings.put("request.timeout.ms", "30000");
        settings.put("default.api.timeout.ms", "60000");
        if (command.has("settings")) {
            command.get("settings").fields().forEachRemaining(
                    setting -> settings.put(setting.getKey(), setting.getValue().asText()));
        }
        return settings;
    }

    static String text(JsonNode command, String name) {
        return command.get(name).asText();
    }
}
