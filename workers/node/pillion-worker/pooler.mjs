// Finds out whether a proxy shares its sessions between its clients. A pooler in transaction mode does, so each attempt
// must reset its session. Any other proxy does not, and a reset would remove the settings of the pool's hooks.

/** @typedef {{ currentSession(): Promise<number> }} Client */

const ROUNDS = 20;

/**
 * The two connections take turns to ask for their session. With shared sessions, they soon get each other's, or a third.
 * @param {Client} first
 * @param {Client} second
 */
export async function sharesSessions(first, second) {
  /** @type {Map<number, Client>} */
  const owners = new Map();
  for (let round = 0; round < ROUNDS; round++) {
    for (const client of [first, first, second]) {
      const session = await client.currentSession();
      if (owners.getOrInsert(session, client) !== client || owners.size > 2) return true;
    }
  }
  return false;
}
