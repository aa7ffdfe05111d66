// Uses the console in headless Chromium: console.js SETTINGS
// SETTINGS is JSON with the members (name, url, pid), the number of keys below /million/, the users' password, a folder for files, the paths of
// the CA's certificate, etcdctl, etcdutl and the server's program, and a seed.
// Prints a line of JSON for each check. The first member must lead.
'use strict';
const { execFileSync } = require('child_process');
const { readFileSync } = require('fs');
const { chromium } = require('playwright-core');
const changes = require('./console-changes.js');
const tasks = require('./console-tasks.js');
const values = require('./console-values.js');

const settings = JSON.parse(process.argv[2]);
const { members, keys, password } = settings;
const axe = readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8');
const RULES = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'];
/** Pages with a text that they contain when they are complete. */
const PAGES = {
  overview: 'Slowest 1 % of requests',
  keys: '/million/',
  'keys/%2Fapp%2Fjson': '"a": 2',
  watch: 'Waiting for changes.',
  leases: '1 lease.',
  locks: 'Holder',
  space: '/million/',
  clients: 'Averages of the last',
  backup: 'Sound',
  users: '/app/*',
  checks: /mistakes|warning/,
};
const MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>';
const AWKWARD = `-it's "$HOME" \\n \`id\` * ü\nsecond line`;
/** Longest time for ten answers that do not wait for a hung member, in milliseconds. */
const QUICK = 5000;
/** Time limits of the tools. On a busy machine, a login takes longer than their default of 2 s. */
const PATIENCE = ['--dial-timeout=60s', '--command-timeout=60s'];

const encode = (text) => Buffer.from(text).toString('base64');
/** Encodes a field of a protobuf message. Its length is below 128. */
const field = (number, ...parts) => {
  const content = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.of(number * 8 + 2, content.length), content]);
};
const same = (found, expected) => {
  if (found !== expected) throw new Error(`${JSON.stringify(found)} instead of ${JSON.stringify(expected)}`);
};

async function check(name, action) {
  let error = '';
  try {
    await action();
  } catch (thrown) {
    error = String(thrown.message ?? thrown).split('\n').slice(0, 6).join(' ');
  }
  console.log(JSON.stringify({ name, error }));
}

/** Waits until a function returns a value. */
async function until(read, expected) {
  for (let tries = 300; ; tries -= 1) {
    const found = await read();
    if (found === expected || !tries) return same(found, expected);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

/** Opens a page of a member's console, and logs in if it asks for a user. */
async function open(page, member, name, user = 'root', secret = password) {
  await page.goto(`${member.url}/console/#${name}`);
  const field = page.getByLabel('User', { exact: true });
  await field.or(page.locator('#health[data-level=good], #health[data-level=warning]')).first().waitFor();
  if (!(await field.isVisible())) return;
  await field.fill(user);
  await page.getByLabel('Password').fill(secret);
  await page.getByRole('button', { name: 'Log in' }).click();
  await field.waitFor({ state: 'detached' });
}

/** Calls the JSON API as root. */
async function api(page, call, body) {
  return page.evaluate(async ([call, body]) => {
    const headers = { authorization: sessionStorage.getItem('stanchion-token') };
    const response = await fetch(`/v3/${call}`, { method: 'POST', headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  }, [call, body]);
}

const put = (page, key, value, more) => api(page, 'kv/put', { key: encode(key), value: encode(value), ...more });

async function get(page, key) {
  const { kvs } = await api(page, 'kv/range', { key: encode(key) });
  return kvs && Buffer.from(kvs[0].value ?? '', 'base64').toString();
}

/** Returns the arguments that a shell passes to `stanchion ctl` in some commands. */
const argumentsOf = (commands) =>
  execFileSync('bash', ['-c', `stanchion() { shift; printf '%s\\0' "$@"; }\n${commands}`]).toString('latin1').split('\0').slice(0, -1)
    .map((argument) => Buffer.from(argument, 'latin1'));

async function judge(browser) {
  const [first, second, third] = members;
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: { width: 1280, height: 900 } });
  // The snapshot and the history of a million keys take time.
  context.setDefaultTimeout(60000);
  const page = await context.newPage();
  const errors = [], crashes = [];
  page.on('pageerror', (error) => [errors, crashes].forEach((list) => list.push(error.message)));
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));

  await check('a user logs in', async () => {
    await open(page, first, 'overview');
    await page.getByText('All 3 members are connected, and 1 may fail.').waitFor();
  });
  const { ID: lease } = await api(page, 'lease/grant', { TTL: 6000 });
  await put(page, '/app/json', '{"a":1}');
  await put(page, '/app/json', '{"a":2}');
  await put(page, '/app/markup', MARKUP);
  await put(page, `/app/lock/${BigInt(lease).toString(16)}`, '', { lease });

  for (const [name, content] of Object.entries(PAGES)) {
    await check(`${name} has no barrier in both themes and fits a phone`, async () => {
      await open(page, first, name);
      await page.locator('main').getByText(content).first().waitFor();
      await page.evaluate(axe);
      for (const colorScheme of ['dark', 'light']) {
        await page.emulateMedia({ colorScheme });
        const { violations } = await page.evaluate((values) => globalThis.axe.run(document, { runOnly: { type: 'tag', values } }), RULES);
        same(violations.map(({ id, nodes }) => `${id}: ${nodes[0].target}`).join(), '');
      }
      await page.setViewportSize({ width: 390, height: 844 });
      same(await page.evaluate(() => document.documentElement.scrollWidth), 390);
      await page.setViewportSize({ width: 1280, height: 900 });
    });
  }

  await check('markup in a value is text', async () => {
    await open(page, first, 'keys/%2Fapp%2Fmarkup');
    same(await page.getByRole('tabpanel').innerText(), MARKUP);
    same(await page.locator('main img, main script').count(), 0);
    same(await page.title(), 'Keys – Stanchion');
  });

  await check('a Kubernetes object has the names of its fields', async () => {
    const container = field(2, field(1, 'server'), field(2, 'nginx'));
    const object = [field(1, field(1, 'v1'), field(2, 'Pod')), field(2, field(1, field(1, 'web')), field(2, container))];
    await put(page, '/app/pod', Buffer.concat([Buffer.from('k8s\0'), ...object]));
    await open(page, first, 'keys/%2Fapp%2Fpod');
    same(await page.getByRole('tabpanel').innerText(),
      ['apiVersion: v1', 'kind: Pod', 'metadata:', '  name: web', 'spec:', '  containers:', '    - name: server', '      image: nginx'].join('\n'));
  });

  await check(`${keys} keys open with few requests and elements`, async () => {
    await open(page, first, 'keys');
    const branch = page.getByRole('button', { name: '/million/' });
    await branch.waitFor();
    // A refresh repeats requests, so only different ones count. The next check measures the time of one.
    const requests = new Set();
    const note = (request) => requests.add(`${request.url()} ${request.postData()}`);
    page.on('request', note);
    await branch.click();
    await page.getByRole('button', { name: '099/' }).click();
    await page.getByRole('link', { name: '0000099' }).click();
    await page.getByRole('tabpanel').getByText('value').waitFor();
    page.off('request', note);
    const elements = await page.locator('main *').count();
    const work = `${requests.size} requests and ${elements} elements`;
    console.error(`three levels of the tree take ${work}`);
    if (requests.size > 20 || elements > 2000) throw new Error(work);
    await page.getByText(String((keys / 100).toLocaleString('en-US')), { exact: true }).first().waitFor();
  });

  await check(`a page of ${keys} keys is as fast as one of 100 keys`, async () => {
    for (let number = 0; number < 100; number += 1) await put(page, `/hundred/${number}`, 'value');
    const time = async (prefix) => {
      const times = await page.evaluate(async (prefix) => {
        const { data } = await import('/console/api.js');
        const times = [];
        for (let tries = 0; tries < 9; tries += 1) {
          const began = performance.now();
          const { children } = await data('keys', { prefix });
          if (children.length !== 100) throw new Error(`${children.length} children`);
          times.push(performance.now() - began);
        }
        return times;
      }, encode(prefix));
      return times.sort((a, b) => a - b)[4];
    };
    const [few, many] = [await time('/hundred/'), await time('/million/')];
    console.error(`a page of 100 keys takes ${few.toFixed(1)} ms, one of ${keys} keys ${many.toFixed(1)} ms`);
    // The branches are found by jumps over their keys.
    if (many > 10 * few) throw new Error(`${many} ms instead of ${few} ms`);
  });

  await check('all members are shown, and one that hangs delays nothing', async () => {
    await open(page, first, 'overview');
    const row = (member) => page.getByRole('row', { name: member.name });
    for (const member of members) await row(member).getByText(/3\.\d+\.\d+/).waitFor();
    await page.waitForFunction(() => !document.querySelector('.members').textContent.includes('unknown'));
    process.kill(third.pid, 'SIGSTOP');
    try {
      await row(third).getByText('unknown').first().waitFor();
      const times = await page.evaluate(async () => {
        const { data } = await import('/console/api.js');
        const began = performance.now();
        for (let tries = 0; tries < 10; tries += 1) await data('cluster');
        return performance.now() - began;
      });
      if (times > QUICK) throw new Error(`10 answers after ${times} ms`);
      same(await row(second).getByText('unknown').count(), 0);
    } finally {
      process.kill(third.pid, 'SIGCONT');
    }
    await page.getByText('All 3 members are connected').waitFor();
  });

  await check('clients of another member are sorted and filtered', async () => {
    const ctl = (user, ...words) => execFileSync(settings.program,
      ['ctl', `--endpoints=${second.url}`, `--cacert=${settings.ca}`, `--user=${user}:${password}`, ...PATIENCE, ...words], { maxBuffer: 1 << 30 });
    await open(page, first, 'clients');
    const prefixes = page.getByRole('table', { name: 'Prefixes' });
    const names = async () => (await prefixes.getByRole('rowheader').allInnerTexts()).filter((name) => name.startsWith('/')).join();
    // The table forgets a flow after 5 to 10 s.
    const repeated = async () => {
      ctl('reader', 'get', '/app/json');
      ctl('reader', 'get', '/app/lock/', '--prefix');
      return names();
    };
    await page.getByLabel('Filter prefixes').fill('reader');
    await until(async () => (await repeated()).split(',').sort().join(), '/app/,/app/lock/');
    await prefixes.getByRole('button', { name: 'Prefix' }).click();
    await until(repeated, '/app/,/app/lock/');
    await prefixes.getByRole('button', { name: 'Prefix' }).click();
    await until(repeated, '/app/lock/,/app/');
    await page.getByRole('table', { name: 'Clients' }).getByRole('rowheader', { name: 'reader' }).waitFor();
  });

  await check('locks show their holder', async () => {
    await open(page, first, 'locks');
    await page.getByRole('row', { name: '/app/lock Holder' }).waitFor();
  });

  await check('a value is changed, and the command is the same', async () => {
    await open(page, first, 'keys/%2Fapp%2Fjson');
    await page.getByRole('button', { name: 'Edit' }).click();
    await page.getByLabel('/app/json').fill(AWKWARD);
    const command = await page.getByRole('dialog').getByRole('region', { name: 'Command' }).innerText();
    const flags = [`--endpoints=${first.url}`, '--cacert=ca.crt', '--user=root', 'put', '--ignore-lease', '--'];
    same(argumentsOf(command).join('\0'), [...flags, '/app/json', AWKWARD].join('\0'));
    await page.getByRole('button', { name: 'Put' }).click();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    same(await get(page, '/app/json'), AWKWARD);
  });

  await check('commands keep each byte', async () => {
    // A digit after an escape must not become part of it.
    const texts = Array.from({ length: 255 }, (_, byte) => [Buffer.of(byte + 1), Buffer.of(byte + 1, 48, 92, 39)]).flat();
    const commands = await page.evaluate(async (values) => {
      const [{ bytesOf }, { ctl }] = [await import('/console/text.js'), await import('/console/commands.js')];
      return values.map((value) => ctl({}, ['put'], [bytesOf(value)])).join('\n');
    }, texts.map((text) => text.toString('base64')));
    const hex = (all) => all.map((bytes) => bytes.toString('hex')).join();
    const flags = [`--endpoints=${first.url}`, '--cacert=ca.crt', 'put', '--'];
    const args = argumentsOf(commands).filter((argument) => !flags.includes(argument.toString()));
    same(hex(args), hex(texts));
  });

  await check('an earlier value is restored', async () => {
    await page.getByRole('tab', { name: 'History' }).click();
    await page.getByRole('button', { name: 'Restore' }).first().click();
    await page.getByRole('dialog').getByRole('button', { name: 'Restore' }).click();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    same(await get(page, '/app/json'), '{"a":2}');
  });

  await check('a key is deleted and found again', async () => {
    await page.getByRole('button', { name: 'Delete' }).click();
    await page.getByRole('dialog').getByText('Delete 1 key?').waitFor();
    await page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click();
    await page.getByText('This key does not exist.').waitFor();
    await page.getByRole('navigation', { name: 'Tree of keys' }).getByRole('link', { name: 'json' }).waitFor({ state: 'detached' });
    await page.getByText('1 deletion since the last compaction.').waitFor();
    same(await get(page, '/app/json'), undefined);
  });

  await check('a watch shows a change', async () => {
    await open(page, first, 'watch/%2Fapp%2F');
    await page.getByText('Waiting for changes.').waitFor();
    await put(page, '/app/new', 'seen');
    await page.getByRole('link', { name: '/app/new' }).waitFor();
  });

  const tools = { check, open, api, put, get, encode, same, until };
  await values.judge(page, settings, tools);
  await changes.judge(page, browser, settings, tools);

  await check('the pages cause no error', () => same(errors.join(), ''));

  // These checks cause refusals, which the browser logs as errors.
  await tasks.judge(page, browser, settings, tools);

  await check('a killed member is named', async () => {
    process.kill(third.pid, 'SIGKILL');
    await page.getByText(`The cluster works, but no further member may fail. ${third.name} is not connected.`).waitFor();
  });

  await check('a page says that its member was killed, and leads to others', async () => {
    process.kill(first.pid, 'SIGKILL');
    await page.getByText('This member has not answered since').waitFor();
    same(await page.locator('#health').getByRole('link', { name: second.name }).getAttribute('href'), `${second.url}/console/`);
  });

  await check('without a quorum, the login names the missing members', async () => {
    const other = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
    await other.goto(`${second.url}/console/`);
    await other.getByText(/m[02] and m[02] are not connected. 2 of 3 members are needed./).waitFor();
    await other.getByLabel('User', { exact: true }).fill('root');
    await other.getByRole('button', { name: 'Log in' }).click();
    await other.getByRole('alert').getByText('Logging in needs a majority of the members.').waitFor();
  });

  await check('no script has failed', () => same(crashes.join(), ''));
}

(async () => {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium']).toString().trim();
  const args = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];
  const browser = await chromium.launch({ executablePath, args });
  try {
    await judge(browser);
  } finally {
    await browser.close();
  }
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
