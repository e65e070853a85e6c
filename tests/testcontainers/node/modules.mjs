// Starts the image with Node.js's Kafka module, which chooses its ZooKeeper or KRaft mode by the tag.
import { execFileSync } from 'node:child_process';
import { KafkaContainer } from '@testcontainers/kafka';

const { IMAGE, KRAFT_IMAGE, NETWORK, CHECK } = process.env;
for (const [mode, image] of Object.entries({ ZooKeeper: IMAGE, KRaft: KRAFT_IMAGE })) {
  const kafka = await new KafkaContainer(image).withNetworkMode(NETWORK).start();
  execFileSync(CHECK, [`Node.js, ${mode}`, `${kafka.getHost()}:${kafka.getMappedPort(9093)}`], { stdio: 'inherit' });
  await kafka.stop();
}
