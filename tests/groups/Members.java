import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Runs Java consumers. members.py describes the arguments, commands and output. */
public class Members {
    static final Set<String> running = ConcurrentHashMap.newKeySet();

    public static void main(String[] arguments) throws Exception {
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            if (words[0].equals("stop")) {
                running.remove(words[1]);
                continue;
            }
            running.add(words[1]);
            var thread = new Thread(() -> consume(arguments[0], arguments[1], words[1], words[2]));
            thread.setUncaughtExceptionHandler((ignored, error) -> say("failed", words[1], error));
            thread.start();
        }
        running.clear();
    }

    static void consume(String bootstrap, String topic, String name, String protocol) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic,
            "group.protocol", protocol, "auto.offset.reset", "earliest", "auto.commit.interval.ms", "500");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    partitions.forEach(partition -> say("assigned", name, partition.partition()));
                }

                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                    partitions.forEach(partition -> say("revoked", name, partition.partition()));
                }
            });
            while (running.contains(name)) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    say("record", name, record.partition() + " " + record.value());
                }
            }
        }
        say("stopped", name, "-");
    }

    /** One write per line, so that the lines of several processes do not mix. */
    static void say(String event, String name, Object detail) {
        System.out.writeBytes((event + " " + name + " " + detail + "\n").getBytes());
    }
}
