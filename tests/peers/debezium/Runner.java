import com.fasterxml.jackson.databind.ObjectMapper;
import io.debezium.embedded.Connect;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.RecordChangeEvent;
import io.debezium.engine.format.ChangeEventFormat;
import io.debezium.engine.format.Json;
import io.debezium.engine.format.KeyValueHeaderChangeEventFormat;
import io.debezium.engine.format.SimpleString;
import java.io.IOException;
import java.io.PrintStream;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Function;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;
import org.apache.kafka.connect.storage.StringConverter;

/**
 * Debezium's embedded engine with its PostgreSQL connector.
 *
 * <p>{@code --router outbox}, the default, publishes public.outbox through the Outbox Event Router. {@code --router none}
 * publishes the change events of ordinary tables, with Debezium's defaults.
 *
 * <p>Like Debezium Server's Kafka sink, it sends a whole batch, waits for every acknowledgement and then finishes the
 * batch. {@code --sink kafka}, the default, uses the engine's own formats. {@code --sink connect} writes the bytes that
 * a Kafka Connect worker would. {@code --sink file} writes those bytes to {@code --output} instead, as lines of JSON
 * with Base64 strings. For both, {@code --key-converter} and {@code --value-converter} choose {@code string},
 * {@code json} or {@code avro} ({@link AvroConverter}). The default is {@code string} with the router, and otherwise
 * {@code json} with schemas.
 *
 * <p>{@code --set} passes any engine, connector, transform, {@code key.converter.*} or {@code value.converter.*} property,
 * and with the prefix {@code producer.} a producer property. All others keep their defaults. {@code --and} begins the
 * options of another engine in the same JVM.
 */
public final class Runner {
    public static void main(String[] arguments) throws IOException {
        var exitCode = new CompletableFuture<Integer>();
        for (int start = 0, end = 0; start <= arguments.length; start = ++end) {
            while (end < arguments.length && !arguments[end].equals("--and")) {
                end++;
            }
            start(Arrays.copyOfRange(arguments, start, end), exitCode);
        }
        System.exit(exitCode.join());
    }

    private static void start(String[] arguments, CompletableFuture<Integer> exitCode) throws IOException {
        var options = new HashMap<>(Map.of("--publication", "pillion_outbox", "--sink", "kafka", "--router", "outbox"));
        var overrides = new Properties();
        for (int at = 0; at + 1 < arguments.length; at += 2) {
            if (arguments[at].equals("--set")) {
                String[] pair = arguments[at + 1].split("=", 2);
                overrides.put(pair[0], pair[1]);
            } else {
                options.put(arguments[at], arguments[at + 1]);
            }
        }
        String sink = options.get("--sink");
        for (String name : List.of("--pg", sink.equals("file") ? "--output" : "--bootstrap", "--slot", "--offsets")) {
            if (!options.containsKey(name)) {
                System.err.println(name + " is required");
                System.exit(2);
            }
        }
        Properties properties = properties(options);
        properties.putAll(overrides);

        // notifying() reads the properties, so using() must come first.
        String bootstrap = options.get("--bootstrap");
        DebeziumEngine.Builder<?> builder = switch (sink) {
            case "connect" -> DebeziumEngine.create(ChangeEventFormat.of(Connect.class)).using(properties)
                .notifying(kafkaSink(bootstrap, properties, connectFormat(options, properties)));
            case "file" -> DebeziumEngine.create(ChangeEventFormat.of(Connect.class)).using(properties)
                .notifying(fileSink(options.get("--output"), connectFormat(options, properties)));
            default -> DebeziumEngine.create(KeyValueHeaderChangeEventFormat.of(SimpleString.class, SimpleString.class, Json.class))
                .using(properties).notifying(kafkaSink(bootstrap, properties, Runner::engineFormat));
        };
        DebeziumEngine<?> engine = builder.using((succeeded, message, error) -> {
            if (!succeeded) {
                System.err.println("Debezium failed on slot " + options.get("--slot") + ": " + message + ": " + error);
            }
            exitCode.complete(succeeded ? 0 : 3);
        }).build();
        // Closing the engine writes its offsets.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            try {
                engine.close();
            } catch (IOException | IllegalStateException error) {
                System.err.println(error);
            }
        }));
        new Thread(engine, "engine").start();
    }

    private static Properties properties(Map<String, String> options) {
        URI postgres = URI.create(options.get("--pg"));
        String[] user = (postgres.getUserInfo() == null ? "postgres" : postgres.getUserInfo()).split(":", 2);
        var properties = new Properties();
        properties.put("name", "outbox");
        properties.put("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        properties.put("plugin.name", "pgoutput");
        properties.put("topic.prefix", "outbox");
        properties.put("database.hostname", postgres.getHost());
        properties.put("database.port", String.valueOf(postgres.getPort() < 0 ? 5432 : postgres.getPort()));
        properties.put("database.user", user[0]);
        properties.put("database.password", user.length > 1 ? user[1] : "");
        properties.put("database.dbname", postgres.getPath().substring(1));
        properties.put("publication.name", options.get("--publication"));
        properties.put("publication.autocreate.mode", "disabled");
        properties.put("slot.name", options.get("--slot"));
        properties.put("offset.storage", "org.apache.kafka.connect.storage.FileOffsetBackingStore");
        properties.put("offset.storage.file.filename", options.get("--offsets"));
        if (options.get("--router").equals("outbox")) {
            properties.put("table.include.list", "public.outbox");
            properties.put("snapshot.mode", "no_data");
            properties.put("tombstones.on.delete", "false");
            properties.put("transforms", "outbox");
            properties.put("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter");
        }
        return properties;
    }

    private static <E> DebeziumEngine.ChangeConsumer<E> kafkaSink(
            String bootstrap, Properties properties, Function<E, ProducerRecord<byte[], byte[]>> format) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap, "acks", "all", "enable.idempotence", "true"));
        config.putAll(withPrefix(properties, "producer."));
        var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        return (events, committer) -> {
            var acknowledgements = new ArrayList<Future<?>>(events.size());
            for (E event : events) {
                acknowledgements.add(producer.send(format.apply(event)));
                committer.markProcessed(event);
            }
            for (Future<?> acknowledgement : acknowledgements) {
                try {
                    acknowledgement.get();
                } catch (ExecutionException error) {
                    throw new IllegalStateException("the broker did not accept a record", error.getCause());
                }
            }
            committer.markBatchFinished();
        };
    }

    private static ProducerRecord<byte[], byte[]> engineFormat(ChangeEvent<String, String> event) {
        var headers = new RecordHeaders();
        event.headers().forEach(header -> headers.add(header.getKey(), bytes(header.getValue())));
        return new ProducerRecord<>(event.destination(), event.partition(), bytes(event.key()), bytes(event.value()), headers);
    }

    /** Writes an error in place of a record that the converter rejects, where a Connect worker would stop. */
    private static DebeziumEngine.ChangeConsumer<RecordChangeEvent<SourceRecord>> fileSink(
            String path, Function<RecordChangeEvent<SourceRecord>, ProducerRecord<byte[], byte[]>> format) throws IOException {
        var output = new PrintStream(path, StandardCharsets.UTF_8);
        var json = new ObjectMapper();
        return (events, committer) -> {
            for (var event : events) {
                var line = json.createObjectNode().put("topic", event.record().topic());
                try {
                    var record = format.apply(event);
                    var headers = line.put("key", record.key()).put("value", record.value()).putArray("headers");
                    record.headers().forEach(header -> headers.addArray().add(header.key()).add(header.value()));
                } catch (DataException error) {
                    line.put("error", event.record().key() + ": " + error.getMessage());
                }
                output.println(line);
                committer.markProcessed(event);
            }
            committer.markBatchFinished();
        };
    }

    private static Function<RecordChangeEvent<SourceRecord>, ProducerRecord<byte[], byte[]>> connectFormat(
            Map<String, String> options, Properties properties) {
        Converter keys = converter("key", options, properties);
        Converter values = converter("value", options, properties);
        var headerValues = new SimpleHeaderConverter();
        return event -> {
            SourceRecord record = event.record();
            String topic = record.topic();
            var headers = new RecordHeaders();
            record.headers().forEach(header ->
                headers.add(header.key(), headerValues.fromConnectHeader(topic, header.key(), header.schema(), header.value())));
            return new ProducerRecord<>(topic, record.kafkaPartition(), record.timestamp(),
                keys.fromConnectData(topic, record.keySchema(), record.key()),
                values.fromConnectData(topic, record.valueSchema(), record.value()), headers);
        };
    }

    private static Converter converter(String part, Map<String, String> options, Properties properties) {
        boolean isRouted = options.get("--router").equals("outbox");
        Converter converter = switch (options.getOrDefault("--" + part + "-converter", isRouted ? "string" : "json")) {
            case "string" -> new StringConverter();
            case "json" -> new JsonConverter();
            case "avro" -> new AvroConverter();
            default -> throw new IllegalArgumentException("--" + part + "-converter must be string, json or avro");
        };
        var config = new HashMap<String, Object>(Map.of("schemas.enable", String.valueOf(!isRouted)));
        config.putAll(withPrefix(properties, part + ".converter."));
        converter.configure(config, part.equals("key"));
        return converter;
    }

    private static Map<String, Object> withPrefix(Properties properties, String prefix) {
        var found = new HashMap<String, Object>();
        properties.stringPropertyNames().stream().filter(name -> name.startsWith(prefix))
            .forEach(name -> found.put(name.substring(prefix.length()), properties.get(name)));
        return found;
    }

    private static byte[] bytes(Object value) {
        return value == null ? null : value.toString().getBytes(StandardCharsets.UTF_8);
    }
}
