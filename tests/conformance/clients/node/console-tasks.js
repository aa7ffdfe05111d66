// Tests the console's search, tables, charts, backup and undo, and the pages of a user with few permissions.
'use strict';

const LEASES = 1300;

/** Runs the checks. `tools` are the functions of console.js, and `settings` are its settings. */
exports.judge = async (page, browser, settings, tools) => {
  const { check, open, api, put, get, encode, same, until } = tools;
  const [first, second] = settings.members;
  const dialog = page.getByRole('dialog');
  const click = (name) => page.getByRole('button', { name, exact: true }).click();
  const matches = (on) => on.getByRole('navigation', { name: 'Matches' });
  const search = async (on, text) => {
    await on.getByRole('searchbox').fill(text);
    await on.keyboard.press('Enter');
  };

  await check(`a part of a key is found among ${settings.keys} keys`, async () => {
    await put(page, '/zebra/Striped/1', 'grass');
    await open(page, first, 'checks');
    await page.keyboard.press('/');
    await search(page, 'stripe');
    await matches(page).getByText(/^1 match in [\d,]+ keys\.$/).waitFor({ timeout: 600000 });
    await matches(page).getByRole('link', { name: '/zebra/Striped/1' }).click();
    await page.getByRole('tabpanel').getByText('grass').waitFor();
  });

  await check('a search of values shows matches early, stops and continues', async () => {
    await put(page, '/app/early', 'a needle in the hay');
    // The first part waits until the user has stopped.
    let release;
    const stopped = new Promise((resolve) => { release = resolve; });
    await page.route('**/data/search', (route) => stopped.then(() => route.continue()), { times: 1 });
    await page.getByRole('searchbox').fill('');
    await page.getByLabel('Also in values').check();
    await search(page, 'e');
    await click('Stop');
    release();
    await matches(page).getByText('Stopped').waitFor();
    const count = await matches(page).locator('li').count();
    same(count > 0 && count < 500, true);
    await click('Continue');
    await until(async () => await matches(page).locator('li').count() >= 500, true);
    await matches(page).getByText('a needle in the hay').waitFor();
    await click('Back to the tree');
  });

  await check(`a lock is found among ${LEASES} leases, and their table sorts and filters`, async () => {
    await page.evaluate(async (count) => {
      const { call } = await import('/console/api.js');
      for (let start = 0; start < count; start += 100) {
        await Promise.all(Array.from({ length: 100 }, (_, place) => call('lease/grant', { ID: 0xa0000000 + start + place, TTL: 10000 + start + place })));
      }
    }, LEASES);
    const last = 0xa0000000 + LEASES - 1;
    await put(page, `/zebra/lock/${last.toString(16)}`, '', { lease: last });
    await open(page, first, 'locks');
    await page.getByRole('row', { name: `/zebra/lock Holder ${last.toString(16)}` }).waitFor({ timeout: 600000 });
    await open(page, first, 'leases');
    await page.getByText(/^1,30\d leases\./).waitFor();
    const names = page.locator('tbody th');
    await click('Granted');
    same(await names.first().innerText(), last.toString(16));
    await page.getByLabel('Filter leases').fill('a000000');
    await click('Granted');
    same(`${await names.count()} ${await names.first().innerText()}`, '16 a0000000');
    await names.first().selectText();
    const remaining = page.locator('tbody tr').first().locator('meter');
    const before = await remaining.getAttribute('value');
    await page.waitForFunction((before) => document.querySelector('tbody meter').getAttribute('value') !== before, before, { timeout: 120000 });
    same(await page.evaluate(() => String(getSelection()).trim()), 'a0000000');
  });

  await check('charts have all members, and marks for elections and compactions', async () => {
    await open(page, first, 'overview');
    await click('1 h');
    const chart = page.getByRole('figure').filter({ hasText: 'Writes per second' });
    await until(async () => (await chart.locator('path.line[d^=M]').count()), 3);
    await chart.locator('path.election').first().waitFor({ state: 'attached' });
    await chart.locator('path.compaction').first().waitFor({ state: 'attached' });
    await page.getByRole('img', { name: 'm0: Leader, m1: Follower, m2: Follower' }).waitFor();
  });

  await check('the status line shows a late backup', async () => {
    const lines = await page.evaluate(async () => {
      const [{ data }, { assess }] = await Promise.all([import('/console/api.js'), import('/console/status.js')]);
      const cluster = await data('cluster');
      const line = (leader, known) => assess({ ...cluster, leader, backup: cluster.backup && { ...cluster.backup, ...known } }).text;
      return [line(cluster.member_id, { verified_seconds: 5 }), line(cluster.member_id, { verified_seconds: 90 }), line('other', { is_elsewhere: true })];
    });
    same(lines.map((line) => line.includes('The backup is late')).join(), 'false,true,true');
  });

  await check('the status line is not green while a member reports damage', async () => {
    const levels = await page.evaluate(async () => {
      const [{ data }, { assess }] = await Promise.all([import('/console/api.js'), import('/console/status.js')]);
      const cluster = { ...await data('cluster'), backup: null };
      const reporting = (cause) => cluster.members.map((member) => ({ ...member, facts: { ...member.facts, condition: [cause] } }));
      return ['disputed', 'damaged-log', 'damaged-rows', 'stalled', 'second-cluster'].map((cause) => assess({ ...cluster, members: reporting(cause) }).level);
    });
    same(levels.join(), 'warning,warning,warning,bad,bad');
  });

  await check('the drawing shows a repair', async () => {
    const findings = [{ severity: 'warning', check: 'damage', subject: first.name, fact: 'it fetched the database of a peer', remedy: '' }];
    await open(page, first, 'users');
    await page.route('**/data/checks', (route) => route.fulfill({ json: { findings } }), { times: 1 });
    await open(page, first, 'overview');
    await page.locator('.member', { hasText: first.name }).getByText('repaired').waitFor();
    await page.getByText('m0: it fetched the database of a peer.').waitFor();
  });

  await check('a backup is sound only with a recent state of this cluster', async () => {
    await open(page, second, 'backup/none');
    await page.getByRole('row', { name: 'first' }).waitFor();
    const titles = await page.evaluate(async () => {
      const [{ judge }, { data }] = [await import('/console/backup.js'), await import('/console/api.js')];
      const real = await data('backup'), [period] = real.listing.periods;
      const sound = { ...real, is_elsewhere: false, listing_seconds: null, listing: { ...real.listing, periods: [{ ...period, is_own: true }], at_ms: period.to_ms } };
      const listed = (fields) => ({ listing: { ...sound.listing, ...fields } });
      return [{}, listed({ at_ms: period.to_ms + 61000 }), listed({ periods: [] }), listed({ periods: [{ ...period, is_own: false }] }), listed({ problems: ['x'] }),
        { listing: { error: 'x' } }, { listing_seconds: 31 }, { leads: true, verified_seconds: 61 }, { refusal: {} }, { to: null },
        listed({ periods: [{ ...period, is_own: null }] }), listed({ at_ms: period.to_ms - 61000 })].map((fields) => judge({ ...sound, ...fields }).title);
    });
    same(titles.join(), 'Sound,Late,Empty,Foreign,Damaged,Unreadable,No answer,Late,Stopped,No backup,Not verified,Clocks differ');
  });

  await check('an undo skips keys that are back or whose lease has ended', async () => {
    const puts = Array.from({ length: 300 }, (_, number) => ({ request_put: { key: encode(`/undo/${number}`), value: encode(`old ${number}`) } }));
    await api(page, 'kv/txn', { success: puts });
    for (const lease of [71, 72]) {
      await api(page, 'lease/grant', { ID: lease, TTL: 600 });
      await put(page, `/undo/${lease}`, 'leased', { lease });
    }
    await api(page, 'kv/deleterange', { key: encode('/undo/'), range_end: encode('/undo0') });
    await api(page, 'lease/revoke', { ID: 71 });
    await open(page, first, 'backup/%2Fundo%2F');
    await click('Undo');
    await dialog.getByText('Restore 300 keys?').waitFor();
    await put(page, '/undo/5', 'new');
    await click('Restore');
    await page.getByText('298 keys restored. 1 skipped, because they exist again. 1 skipped, because their leases have ended.').waitFor();
    same((await Promise.all([5, 71, 299].map((number) => get(page, `/undo/${number}`)))).join(), 'new,,old 299');
    same((await api(page, 'kv/range', { key: encode('/undo/72') })).kvs[0].lease, '72');
  });

  await check('an undo skips keys that had a TTL of the v2 API', async () => {
    // Field 1 of a record marks a directory, and field 4 is the time of expiry.
    const pairs = { '.etcd-v2/node/ttl/lock': '\x20\x01', '.etcd-v2/node/ttl/kept': '\x20\x01', '.etcd-v2/node/ttl/session': '\x08\x01\x20\x01',
      '/ttl/kept': '1', '/ttl/lock': '1', '/ttl/session/key': '1', '/ttl/sessions': '1' };
    await api(page, 'kv/txn', { success: Object.entries(pairs).map(([key, value]) => ({ request_put: { key: encode(key), value: encode(value) } })) });
    await put(page, '/ttl/kept', '2');
    await api(page, 'kv/txn', { success: Object.keys(pairs).map((key) => ({ request_delete_range: { key: encode(key) } })) });
    await open(page, first, 'backup/%2Fttl%2F');
    await page.getByRole('row', { name: '/ttl/kept 4' }).getByRole('button', { name: 'Undo' }).click();
    await click('Restore');
    await page.getByText('2 keys restored. 2 skipped, because a TTL of the v2 API cannot be restored.').waitFor();
    same((await Promise.all(['kept', 'lock', 'session/key', 'sessions'].map((name) => get(page, `/ttl/${name}`)))).join(), '2,,,1');
  });

  await check('an undo restores only the selected keys of its deletion', async () => {
    const names = ['db', 'db-a', 'db-b', 'db-c'];
    for (const name of names) await put(page, `/chosen/${name}`, name);
    await api(page, 'kv/txn', { success: ['db-c', 'db', 'db-b'].map((name) => ({ request_delete_range: { key: encode(`/chosen/${name}`) } })) });
    await api(page, 'kv/deleterange', { key: encode('/chosen/db-a') });
    await open(page, first, 'backup/%2Fchosen%2F');
    await page.getByRole('row', { name: '/chosen/db 3' }).getByRole('button', { name: 'Undo' }).click();
    await dialog.getByLabel('/chosen/db-b').uncheck();
    await dialog.getByText('2 of 3 selected').waitFor();
    // The command would restore all keys below the prefix.
    same(await dialog.getByRole('region', { name: 'Command' }).count(), 0);
    await click('Restore');
    await page.getByText('2 keys restored.').waitFor();
    same((await Promise.all(names.map((name) => get(page, `/chosen/${name}`)))).join(), 'db,,,db-c');
  });

  await check('a user with one key undoes its deletion', async () => {
    await api(page, 'auth/role/add', { name: 'single' });
    await api(page, 'auth/role/grant', { name: 'single', perm: { permType: 'READWRITE', key: encode('/chosen/db-a') } });
    await api(page, 'auth/user/add', { name: 'single', password: settings.password });
    await api(page, 'auth/user/grant', { user: 'single', role: 'single' });
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const limited = await context.newPage();
    await open(limited, first, 'backup', 'single');
    for (const name of ['Undo', 'Restore']) await limited.getByRole('button', { name, exact: true }).click();
    await limited.getByText('1 key restored.').waitFor();
    await context.close();
    same(await get(page, '/chosen/db-a'), 'db-a');
    await api(page, 'auth/user/delete', { name: 'single' });
    await api(page, 'auth/role/delete', { role: 'single' });
  });

  await check('a dialog offers no command that does more than its button', async () => {
    const keys = ['.etcd-v2/node/record', '.etcd-v2x'];
    for (const key of keys) await put(page, key, '');
    await api(page, 'kv/txn', { success: keys.map((key) => ({ request_delete_range: { key: encode(key) } })) });
    await open(page, first, 'backup/.etcd-v2');
    await page.getByRole('row', { name: '.etcd-v2/node/record 2' }).getByRole('button', { name: 'Undo' }).click();
    await dialog.getByText('Restore 1 key?').waitFor();
    same(await dialog.getByRole('region', { name: 'Command' }).count(), 0);
    await click('Cancel');
    await open(page, first, 'users');
    await click('New user');
    await dialog.getByLabel('Name').fill('system:node');
    await dialog.getByRole('region', { name: 'Command' }).waitFor();
    await dialog.getByLabel('Password').fill('secret');
    await dialog.getByRole('region', { name: 'Command' }).waitFor({ state: 'detached' });
    await click('Cancel');
  });

  await check('each command of a remedy is whole, and has no comment', async () => {
    const remedies = ['stanchion ctl alarm disarm # only if it returns: stanchion ctl compact 5; stanchion ctl defrag --endpoints=http://a.b:1,http://c.d:1.',
      "stop the member, then: chown -R --reference=./a.etcd ./a.etcd", "chmod 700 '/it'\\''s (a), b'"];
    const found = await page.evaluate(async (texts) => {
      const { remedy } = await import('/console/checks.js');
      return texts.flatMap((text) => remedy({}, text, '')).filter(Boolean).map((part) => (part.querySelector('code') ?? part).textContent);
    }, remedies);
    const ctl = `stanchion ctl --endpoints=${first.url} --cacert=ca.crt`;
    same(found.join('|'), [`${ctl} alarm disarm`, 'Only if it returns:', `${ctl} compact 5`, 'stanchion ctl --cacert=ca.crt defrag --endpoints=http://a.b:1,http://c.d:1',
      'Stop the member, then:', 'chown -R --reference=./a.etcd ./a.etcd', remedies[2]].join('|'));
  });

  await check('typed text survives the end of a token', async () => {
    await open(page, first, 'keys/%2Fundo%2F5');
    await click('Edit');
    await dialog.getByRole('textbox').fill('typed');
    await page.evaluate(() => sessionStorage.setItem('stanchion-token', 'ended.1'));
    await page.getByLabel('Password').fill(settings.password);
    await click('Log in');
    await page.getByLabel('Password').waitFor({ state: 'detached' });
    await click('Put');
    await dialog.waitFor({ state: 'detached' });
    same(await get(page, '/undo/5'), 'typed');
  });

  await check('commands have the TLS files of the user', async () => {
    await click('TLS files');
    await dialog.getByLabel('Certificate of the CA').fill('/etc/my ca.crt');
    await click('Save');
    await open(page, first, 'checks');
    await page.getByText(`stanchion ctl --endpoints=${first.url} --cacert='/etc/my ca.crt' --user=root doctor`).waitFor();
    same(await page.evaluate(async () => (await import('/console/commands.js')).connection({ needs_certificate: true }).split('.crt\' ')[1]), '--cert=client.crt --key=client.key');
  });

  await check('a user sees only what the role permits, and neither errors nor buttons that cannot work', async () => {
    await open(page, first, 'users');
    await page.getByRole('row', { name: 'reader' }).getByRole('button', { name: 'Password' }).click();
    await dialog.getByLabel('New password', { exact: true }).fill('changed');
    await click('Change');
    await dialog.waitFor({ state: 'detached' });
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const limited = await context.newPage();
    await open(limited, first, 'keys', 'reader', 'changed');
    await limited.getByRole('link', { name: 'markup' }).waitFor();
    same(await limited.getByText('/million/').count(), 0);
    await search(limited, 'zebra');
    await matches(limited).getByText(/^0 matches in \d\d keys\. Only keys that your roles permit/).waitFor();
    const pages = {
      watch: 'Waiting for changes. Only keys',
      leases: 'The list of leases needs permission',
      locks: '/app/lock',
      space: 'without older revisions. Only keys',
      backup: /\d+ deletions? since the compaction/,
      users: '/app/*',
      'keys/%2Fmillion%2F000%2F0000000': 'permission denied',
    };
    for (const [name, content] of Object.entries(pages)) {
      await open(limited, first, name);
      await limited.locator('main').getByText(content).first().waitFor();
      same(`${name} ${await limited.locator('main .error').count()} ${await limited.getByRole('button', { name: /^(New |Grant a|Revoke|Undo|Delete$|Delete all|Password)/ }).count()}`, `${name} 0 0`);
    }
    await context.close();
  });
};
