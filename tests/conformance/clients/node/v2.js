// Tests node-etcd, which uses the v2 API, with one server. Prints one line for each successful part.
const assert = require('assert');
const Etcd = require('node-etcd');

const client = new Etcd(`http://${process.argv[2]}`);
const call = (method, ...args) =>
  new Promise((resolve) => client[method](...args, (error, body, headers) => resolve({ error, body, headers })));

async function main() {
  assert.strictEqual((await call('set', 'js/a', '1')).body.node.value, '1');
  assert.strictEqual((await call('get', 'js/a')).body.node.value, '1');
  assert.strictEqual((await call('compareAndSwap', 'js/a', '2', '9')).error.errorCode, 101);
  assert.strictEqual((await call('compareAndSwap', 'js/a', '2', '1')).body.action, 'compareAndSwap');
  assert.strictEqual((await call('mkdir', 'js/dir')).body.node.dir, true);
  assert.strictEqual((await call('create', 'js/queue', 'x')).body.action, 'create');
  assert.strictEqual((await call('get', 'js/none')).error.errorCode, 100);
  console.log('node-etcd: keys, directories and conditions');

  const watcher = client.watcher('js', null, { recursive: true });
  const events = new Promise((resolve) => {
    const seen = [];
    watcher.on('change', (event) => {
      seen.push(event.action);
      if (seen.length === 3) resolve(seen);
    });
  });
  await new Promise((resolve) => setTimeout(resolve, 300));
  await call('set', 'js/w', '1');
  await call('set', 'js/w', '2', { ttl: 1 });
  assert.deepStrictEqual(await events, ['set', 'set', 'expire']);
  watcher.stop();
  console.log('node-etcd: a watcher');

  assert.strictEqual((await call('del', 'js', { recursive: true })).body.action, 'delete');
  assert.strictEqual((await call('selfStats')).body.name, 'judge');
  console.log('node-etcd: removal and statistics');
  process.exit(0);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
