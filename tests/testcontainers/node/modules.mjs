// Starts the image with Node.js's Kafka module, which chooses its ZooKeeper or KRaft mode by the tag.
import { execFileSync } from 'node:child_process';
import { KafkaContainer } from '@testcontainers/kafka';

const { IMAGE, KRAFT_IMAGE, NETWORK, CHECK } = process.env;
for (const [mode, image] of Object.entries({ ZooKeeper: IMAGE, KRaft: KRAFT_IMAGE })) {
  const kafka = await new KafkaContainer(image).withNetworkMode(NETWORK).start();
  const address = `${kafka.getHost()}:${kafka.getMappedPort(9093)}`;
  // Version 12 of the module does not wait for the broker of any image. With -E, kcat retries its connection.
  execFileSync('kcat', ['-b', address, '-E', '-L', '-m', '60']);
  execFileSync(CHECK, [`Node.js, ${mode}`, address], { stdio: 'inherit' });
  await kafka.stop();
}
