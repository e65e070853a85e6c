import java.util.function.Function;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image with each of the three classes of Java's Kafka module. */
public class Modules {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(System.getenv("IMAGE"));
        var apache = image.asCompatibleSubstituteFor("apache/kafka");
        var confluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        var kraft = confluent.withTag(DockerImageName.parse(System.getenv("KRAFT_IMAGE")).getVersionPart());

        check("Apache", new KafkaContainer(apache), it -> it.getBootstrapServers());
        check("Apache with a listener", new KafkaContainer(apache).withListener("kafka:19092"), it -> it.getBootstrapServers());
        check("Confluent", new ConfluentKafkaContainer(confluent), it -> it.getBootstrapServers());
        check("deprecated, ZooKeeper", new org.testcontainers.containers.KafkaContainer(confluent), it -> it.getBootstrapServers());
        check("deprecated, KRaft", new org.testcontainers.containers.KafkaContainer(kraft).withKraft(), it -> it.getBootstrapServers());
    }

    static <T extends GenericContainer<?>> void check(String mode, T container, Function<T, String> address) throws Exception {
        try (container) {
            // Unlike withNetworkMode, this registers the alias that an additional listener binds to.
            container.withNetwork(new ExistingNetwork(System.getenv("NETWORK"))).start();
            var check = new ProcessBuilder(System.getenv("CHECK"), "Java, " + mode, address.apply(container));
            if (check.inheritIO().start().waitFor() != 0) {
                throw new AssertionError(mode + " failed:\n" + container.getLogs());
            }
        }
    }

    record ExistingNetwork(String getId) implements org.testcontainers.containers.Network {
        public void close() {}
    }
}
