// Tests the changes of the console: each button has the effect of the command that its dialog shows.
'use strict';
const { execFileSync } = require('child_process');
const { copyFileSync, rmSync } = require('fs');
const path = require('path');

/** Paths for changes, with a request that root may send. */
const CHANGES = {
  'kv/txn': { success: [{ request_put: { key: 'L2FwcC9rZXB0', value: 'YQ==' } }] },
  'kv/deleterange': { key: 'L2FwcC9rZXB0' },
  'lease/revoke': {},
  'maintenance/transfer-leadership': {},
  'maintenance/defragment': {},
  'maintenance/snapshot': {},
  'auth/user/grant': { user: 'reader', role: 'root' },
};

/** Runs the checks. `tools` are the functions of console.js, and `settings` are its settings. */
exports.judge = async (page, browser, settings, tools) => {
  const { check, open, api, put, get, encode, same, until } = tools;
  const [first, second, third] = settings.members;
  const dialog = page.getByRole('dialog');
  // On a busy machine, a login takes longer than the tools' default of 2 s.
  const patience = { ETCDCTL_DIAL_TIMEOUT: '60s', ETCDCTL_COMMAND_TIMEOUT: '60s' };
  const environment = { ...process.env, ETCDCTL_PASSWORD: settings.password, PROGRAM: settings.program, ...patience };
  copyFileSync(settings.ca, path.join(settings.dir, 'ca.crt'));

  /** Runs a command of etcdctl or stanchion in a shell. */
  const run = (command, tool = settings.etcdctl) => execFileSync('bash', ['-c', `etcdctl() { "$TOOL" "$@"; }\nstanchion() { "$PROGRAM" "$@"; }\n${command}`],
    { env: { ...environment, TOOL: tool }, cwd: settings.dir, stdio: ['ignore', 'pipe', 'pipe'] }).toString();

  /** Makes a change with the command of a dialog, and then with its button. `prepare` restores the state before and opens the dialog. */
  async function both(prepare, label, read, expected) {
    await prepare();
    const command = await dialog.getByRole('region', { name: 'Command' }).innerText();
    await dialog.getByRole('button', { name: 'Cancel' }).click();
    await dialog.waitFor({ state: 'detached' });
    run(command);
    await until(read, expected);
    await prepare();
    await dialog.getByRole('button', { name: label }).click();
    await dialog.waitFor({ state: 'detached' });
    await until(read, expected);
  }

  await check('a value is put as by its command', () => both(async () => {
    await put(page, '/app/put', 'old');
    // An open page could still show the equal value of the first round, and a change of that revision is refused.
    await open(page, first, 'keys');
    await open(page, first, 'keys/%2Fapp%2Fput');
    await page.getByRole('tabpanel').getByText('old').waitFor();
    await page.getByRole('button', { name: 'Edit' }).click();
    await dialog.getByLabel('/app/put').fill('new "value"');
  }, 'Put', () => get(page, '/app/put'), 'new "value"'));

  await check('an earlier value is restored as by its command', () => both(async () => {
    await put(page, '/app/restored', 'earlier');
    await put(page, '/app/restored', 'later');
    await open(page, first, 'keys');
    await open(page, first, 'keys/%2Fapp%2Frestored');
    await page.getByRole('tab', { name: 'Text' }).click();
    await page.getByRole('tabpanel').getByText('later').waitFor();
    await page.getByRole('tab', { name: 'History' }).click();
    await page.getByRole('button', { name: 'Restore' }).first().click();
  }, 'Restore', () => get(page, '/app/restored'), 'earlier'));

  const count = async (key) => Number((await api(page, 'kv/range', { key: encode(key), range_end: encode(`${key.slice(0, -1)}0`), count_only: true })).count ?? 0);
  await check('a prefix is deleted as by its command, after a list of its keys', () => both(async () => {
    for (const name of ['a', 'b', 'c']) await put(page, `/app/deleted/${name}`, name);
    await open(page, first, 'keys');
    await open(page, first, 'keys/%2Fapp%2Fdeleted%2F');
    await page.getByRole('button', { name: 'Delete all' }).click();
    await dialog.getByText('Delete 3 keys?').waitFor();
    same(await dialog.getByRole('listitem').allInnerTexts().then((texts) => texts.join()), '/app/deleted/a,/app/deleted/b,/app/deleted/c');
  }, 'Delete', () => count('/app/deleted/'), 0));

  await check('a deletion is undone as by its command', () => both(async () => {
    for (const name of ['a', 'b', 'c']) await put(page, `/app/undone/${name}`, `old ${name}`);
    const { header } = await api(page, 'kv/deleterange', { key: encode('/app/undone/'), range_end: encode('/app/undone0') });
    await put(page, '/app/undone/b', 'new');
    await open(page, first, 'backup/%2Fapp%2Fundone%2F');
    await page.getByRole('button', { name: 'Find deletions' }).click();
    await page.getByRole('row', { name: `/app/undone/a 3 ${Number(header.revision).toLocaleString('en-US')}` }).getByRole('button', { name: 'Undo' }).click();
    await dialog.getByText('Restore 2 keys?').waitFor();
  }, 'Restore', async () => (await Promise.all(['a', 'b', 'c'].map((name) => get(page, `/app/undone/${name}`)))).join(), 'old a,new,old c'));

  await check('the command that searches the archive runs on the member\'s machine', async () => {
    await put(page, '/app/archived', 'value');
    await api(page, 'kv/deleterange', { key: encode('/app/archived') });
    await api(page, 'kv/compaction', { revision: (await put(page, '/app/put', 'later')).header.revision });
    // The browser reaches the member under another name, as through a tunnel.
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const other = await context.newPage();
    await open(other, { url: first.url.replace('127.0.0.1', 'localhost') }, 'backup');
    const command = await other.getByRole('region', { name: 'Command that searches the archive' }).innerText();
    await context.close();
    same(command.split(' ')[2], `--endpoints=${first.url}`);
    // The user adds flags at the end.
    await until(() => run(`${command} --all`).includes('/app/archived'), true);
  });

  /** Makes a change of users or roles in both ways. `reverse` is the call that takes it back, and `read` returns its effect. */
  const administer = (name, { reverse, row, action, fill, label, read, expected }) => check(`${name} as by its command`, () => both(async () => {
    if (await read() === expected) await api(page, ...reverse);
    await open(page, first, 'checks');
    await open(page, first, 'users');
    const line = row && page.getByRole('row').filter({ has: page.getByRole('rowheader', { name: row, exact: true }) });
    await (line ?? page).getByRole('button', { name: action }).click();
    await fill?.();
  }, label, read, expected));
  const list = (call, body, field) => async () => JSON.stringify((await api(page, call, body))[field] ?? []);
  const [roles, users] = [list('auth/role/list', {}, 'roles'), list('auth/user/list', {}, 'users')];
  const [granted, permitted] = [list('auth/user/get', { name: 'ann' }, 'roles'), list('auth/role/get', { role: 'team' }, 'perm')];
  const range = { key: encode('/team/'), range_end: encode('/team0') }, perm = { permType: 'READWRITE', ...range };
  const named = (name) => () => dialog.getByLabel('Name').fill(name);
  await administer('a role is added', { reverse: ['auth/role/delete', { role: 'team' }], action: 'New role', fill: named('team'), label: 'Add', read: roles, expected: '["reader","root","team"]' });
  await administer('a user is added', { reverse: ['auth/user/delete', { name: 'ann' }], action: 'New user', fill: named('ann'), label: 'Add', read: users, expected: '["ann","reader","root"]' });
  await administer('a role is granted', {
    reverse: ['auth/user/revoke', { name: 'ann', role: 'team' }], row: 'ann', action: 'Grant a role', label: 'Grant', read: granted, expected: '["team"]',
    fill: () => dialog.getByRole('combobox').selectOption('team'),
  });
  await administer('a permission is granted', {
    reverse: ['auth/role/revoke', { role: 'team', ...range }], row: 'team', action: 'Grant a permission', label: 'Grant', read: permitted, expected: JSON.stringify([perm]),
    fill: async () => {
      await dialog.getByLabel('Key', { exact: true }).fill('/team/');
      await dialog.getByLabel('Access').selectOption('readwrite');
    },
  });
  await administer('a permission is revoked', { reverse: ['auth/role/grant', { name: 'team', perm }], row: 'team', action: 'Revoke the', label: 'Revoke', read: permitted, expected: '[]' });
  await administer('a role is revoked', { reverse: ['auth/user/grant', { user: 'ann', role: 'team' }], row: 'ann', action: 'Revoke the', label: 'Revoke', read: granted, expected: '[]' });
  await administer('a user is deleted', {
    reverse: ['auth/user/add', { name: 'ann', options: { no_password: true } }], row: 'ann', action: 'Delete', label: 'Delete', read: users, expected: '["reader","root"]',
  });
  await administer('a role is deleted', { reverse: ['auth/role/add', { name: 'team' }], row: 'team', action: 'Delete', label: 'Delete', read: roles, expected: '["reader","root"]' });

  await check('a lease is revoked as by its command', () => both(async () => {
    await api(page, 'lease/grant', { ID: '4660', TTL: 600 });
    await put(page, '/app/leased', 'value', { lease: '4660' });
    await open(page, first, 'overview');
    await open(page, first, 'leases/1234');
    await page.getByRole('row', { name: '1234' }).getByRole('button', { name: 'Revoke' }).click();
    await dialog.getByText('/app/leased').waitFor();
  }, 'Revoke', () => get(page, '/app/leased'), undefined));

  const leader = async () => BigInt((await api(page, 'maintenance/status', {})).leader).toString(16);
  const { members } = await api(page, 'cluster/member/list', {});
  const id = (member) => BigInt(members.find(({ name }) => name === member.name).ID).toString(16);
  const lead = async () => {
    if (await leader() !== id(first)) run(`etcdctl --endpoints=${second.url},${third.url} --cacert=ca.crt --user=root move-leader ${id(first)}`);
    await until(leader, id(first));
  };
  await check('leadership is transferred as by its command', () => both(async () => {
    await lead();
    await open(page, first, 'overview');
    await page.getByRole('row', { name: second.name }).getByRole('button', { name: 'Make leader' }).click();
  }, 'Make leader', leader, id(second)));
  await lead();

  await check('a member is defragmented as by its command', async () => {
    const size = async () => Number((await api(page, 'maintenance/status', {})).dbSize);
    let before = 0;
    await both(async () => {
      for (let at = 0; at < 20; at += 1) await put(page, '/app/large', 'x'.repeat(500000));
      const { header } = await api(page, 'kv/deleterange', { key: encode('/app/large') });
      await api(page, 'kv/compaction', { revision: header.revision, physical: true });
      before = await size();
      await open(page, first, 'overview');
      await page.getByRole('button', { name: 'Defragment' }).click();
    }, 'Defragment', async () => (await size()) < before - 2000000, true);
  });

  await check('a snapshot is downloaded as by its command', async () => {
    await open(page, first, 'overview');
    await page.getByRole('button', { name: 'Download a snapshot' }).click();
    rmSync(path.join(settings.dir, 'snapshot.db'), { force: true });
    run(await dialog.getByRole('region', { name: 'Command' }).innerText());
    // A debug build on a busy machine needs minutes for a million keys.
    const downloading = page.waitForEvent('download', { timeout: 600000 });
    await dialog.getByRole('button', { name: 'Download' }).click();
    await (await downloading).saveAs(path.join(settings.dir, 'downloaded.db'));
    const state = (file) => {
      const { revision, totalKey } = JSON.parse(run(`etcdctl snapshot status ${file} -w json`, settings.etcdutl));
      return `${revision} ${totalKey}`;
    };
    same(state('downloaded.db'), state('snapshot.db'));
  });

  await check('a dialog is used with the keyboard', async () => {
    const focused = () => page.evaluate(() => document.activeElement.textContent || document.activeElement.id);
    await open(page, first, 'keys/%2Fapp%2F');
    await page.getByRole('button', { name: 'New key' }).focus();
    await page.keyboard.press('Enter');
    same(await focused(), 'new-key');
    await page.keyboard.press('Escape');
    await dialog.waitFor({ state: 'detached' });
    same(await focused(), 'New key');
    // A closed dialog loses its role before its button accepts the next click.
    await page.locator('button[aria-busy]').waitFor({ state: 'detached' });
    await page.keyboard.press('Enter');
    await page.keyboard.type('typed');
    const order = [];
    for (let at = 0; at < 5; at += 1) {
      await page.keyboard.press('Tab');
      order.push((await focused()).split(' ')[0]);
    }
    same(order.join(), 'new-value,stanchion,Copy,Put,Cancel');
    await dialog.getByLabel('Key').focus();
    await page.keyboard.press('Enter');
    await dialog.waitFor({ state: 'detached' });
    same(await get(page, '/app/typed'), '');
    // Enter must not confirm a deletion that nobody has read.
    await page.getByRole('button', { name: 'Delete' }).press('Enter');
    await dialog.waitFor();
    same(await focused(), 'Cancel');
    await page.keyboard.press('Enter');
    await dialog.waitFor({ state: 'detached' });
    same(await get(page, '/app/typed'), '');
  });

  await check('the tree of keys is used with the keyboard', async () => {
    await put(page, '/tree/branch/leaf', 'green');
    await put(page, '/tree/other', 'value');
    await open(page, first, 'overview');
    await open(page, first, 'keys');
    const focused = () => page.evaluate(() => document.activeElement.textContent);
    const press = async (key, expected) => {
      await page.keyboard.press(key);
      await until(focused, expected);
    };
    await page.getByRole('button', { name: '/tree/' }).focus();
    await press('ArrowRight', '/tree/');
    await page.getByRole('link', { name: 'other' }).waitFor();
    await press('ArrowDown', 'branch/');
    await press('ArrowRight', 'branch/');
    await page.getByRole('link', { name: 'leaf' }).waitFor();
    await press('ArrowRight', 'leaf');
    await press('ArrowDown', 'other');
    await press('ArrowUp', 'leaf');
    await page.keyboard.press('Enter');
    await page.getByRole('tabpanel').getByText('green').waitFor();
    await press('ArrowLeft', 'branch/');
    await press('ArrowLeft', 'branch/');
    await page.getByRole('link', { name: 'leaf' }).waitFor({ state: 'hidden' });
    await press('ArrowLeft', '/tree/');
  });

  /** Sends each change with the user of a page. Returns the status codes. */
  const attempt = (limited) => limited.evaluate(async (changes) => {
    const headers = { authorization: sessionStorage.getItem('stanchion-token') };
    const found = [];
    for (const [name, body] of Object.entries(changes)) {
      const response = await fetch(`change/v3/${name}`, { method: 'POST', headers, body: JSON.stringify(body) });
      found.push(`${name} ${response.ok ? 'accepted' : response.status === 404 ? 'absent' : 'refused'}`);
      await response.body?.cancel();
    }
    return found.join();
  }, { ...CHANGES, 'lease/revoke': { ID: '4661' }, 'maintenance/transfer-leadership': { targetID: BigInt(`0x${id(second)}`).toString() } });
  const expected = (result) => Object.keys(CHANGES).map((name) => `${name} ${result}`).join();

  await check('changes are refused without permission', async () => {
    await put(page, '/app/kept', 'kept');
    await api(page, 'lease/grant', { ID: '4661', TTL: 600 });
    await put(page, '/app/leased', 'kept', { lease: '4661' });
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const limited = await context.newPage();
    await open(limited, first, 'keys/%2Fapp%2Fkept', 'reader');
    await limited.getByRole('button', { name: 'Copy the value' }).waitFor();
    same(await limited.getByRole('button', { name: /New key|Edit|Delete/ }).count(), 0);
    same(await attempt(limited), expected('refused'));
    same(`${await get(page, '/app/kept')} ${await get(page, '/app/leased')} ${await leader()}`, `kept kept ${id(first)}`);
    await open(limited, first, 'overview', 'reader');
    await limited.getByRole('row', { name: second.name }).waitFor();
    same(await limited.getByRole('button', { name: /Make leader|Defragment|snapshot/ }).count(), 0);
    await context.close();
  });

  await check('changes are refused without --console-writes', async () => {
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const other = await context.newPage();
    for (const [name, content] of [['keys/%2Fapp%2Fkept', 'Copy the value'], ['leases', '1235'], ['users', 'reader'], ['overview', 'Slowest 1 % of requests']]) {
      await open(other, third, name);
      await other.locator('main').getByText(content).first().waitFor();
      same(await other.getByRole('button', { name: /New |Grant a|Edit|Delete|Revoke|Make leader|Defragment|snapshot/ }).count(), 0);
    }
    same(await attempt(other), expected('absent'));
    same(await get(page, '/app/kept'), 'kept');
    await context.close();
  });
};
