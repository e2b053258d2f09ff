import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.Decoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/**
 * Reads pairs of lines: a schema, and a value in Avro's own JSON. Answers each pair with one line: the value's bytes
 * in hexadecimal, a space, and Java's JSON for it in hexadecimal; or REFUSED.
 */
public class AvroJsonOracle {
    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        for (String schema = input.readLine(); schema != null; schema = input.readLine()) {
            output.println(answer(new Schema.Parser().parse(schema), input.readLine()));
        }
    }

    private static String answer(Schema schema, String text) throws IOException {
        Object value;
        try {
            Decoder decoder = DecoderFactory.get().jsonDecoder(schema, text);
            value = new GenericDatumReader<>(schema).read(null, decoder);
        } catch (IOException | RuntimeException error) {
            return "REFUSED";
        }
        var binary = new ByteArrayOutputStream();
        var json = new ByteArrayOutputStream();
        write(schema, value, EncoderFactory.get().binaryEncoder(binary, null));
        write(schema, value, EncoderFactory.get().jsonEncoder(schema, json));
        return HexFormat.of().formatHex(binary.toByteArray()) + " " + HexFormat.of().formatHex(json.toByteArray());
    }

    private static void write(Schema schema, Object value, Encoder encoder) throws IOException {
        new GenericDatumWriter<>(schema).write(value, encoder);
        encoder.flush();
    }
}
