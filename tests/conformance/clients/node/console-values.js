// Tests that the console shows and saves values as they are, and that a refresh disturbs nothing.
'use strict';

const LETTERS = ['a', 'x', '0d', '\\', '\\x0d', '\r', '\n', '\r\n', '\t', ' ', '"', ': ', '- ', '\0', '\x7f', 'ü', '\u2028', '\u202e', '\ufeff', '😀', '<b>'];
const NUMBERS = ['7311469815467589135', '-0', '1.0', '1e400', '0.1000000000000000055511', '-9007199254740993', '12'];

/** Returns functions that create random texts, and JSON as a list of its tokens. */
function generators(seed) {
  let state = seed + 1;
  const below = (end) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return (state >>> 8) % end;
  };
  const choose = (all) => all[below(all.length)];
  const several = (most, create) => Array.from({ length: below(most + 1) }, create);
  const text = () => several(30, () => choose(LETTERS)).join('');
  const string = () => choose([JSON.stringify(text()), '"2"', '"1"', '"__proto__"', '"\\u0041\\/"']);
  const separated = (items) => items.flatMap((item, place) => place ? [',', ...item] : item);
  const container = (depth) => below(2) ? ['[', ...separated(several(4, () => json(depth))), ']'] : ['{', ...separated(several(4, () => [string(), ':', ...json(depth)])), '}'];
  const json = (depth) => depth && below(2) ? container(depth - 1) : [choose([choose(NUMBERS), string(), 'null'])];
  return { text, lines: () => text().replace(/\r?\n|\r/g, '\r\n'), tokens: () => container(3), space: () => choose(['', '', ' ', '\r\n', '\t']) };
}

/** Runs in the page. Returns what it shows for each text, what an untouched field would save, and the comparison with the previous text. */
async function observe(texts) {
  const modules = await Promise.all(['code', 'diff', 'forms', 'text'].map((name) => import(`/console/${name}.js`)));
  const { code, compareLines, comparable, forms, base64Of, editable, encode } = Object.assign({}, ...modules);
  return texts.map((text, place) => {
    const shown = Object.fromEntries(forms(encode(text)).map((form) => [form.label, code(form).element.querySelector('pre').textContent]));
    const field = document.createElement('textarea'), { text: initial, read } = editable(text);
    field.value = initial;
    const previous = texts.at(place - 1), lines = compareLines(previous, text);
    const without = (sign) => lines.filter((line) => line.sign !== sign).map((line) => line.text).join('\n');
    return { shown, saved: base64Of(read(field.value)), sides: [without('+'), without('-')], differs: comparable(encode(previous), encode(text)) !== null };
  });
}

/** Runs the checks. `tools` are the functions of console.js, and `settings` are its settings. */
exports.judge = async (page, settings, tools) => {
  const { check, open, api, put, get, encode, same, until } = tools;
  const [first] = settings.members;
  const random = generators(settings.seed);
  const [dialog, panel] = [page.getByRole('dialog'), page.getByRole('tabpanel')];
  const click = (name) => page.getByRole('button', { name, exact: true }).click();
  const show = async (key, ...values) => {
    for (const value of values) await put(page, key, value);
    await open(page, first, `keys/${encodeURIComponent(key)}`);
    await page.getByRole('heading', { name: key, exact: true }).waitFor();
    await panel.waitFor();
  };
  const save = async () => {
    await click('Put');
    await dialog.waitFor({ state: 'detached' });
  };

  await check(`random values are shown and saved as they are (seed ${settings.seed})`, async () => {
    const structures = Array.from({ length: 150 }, random.tokens);
    const texts = [...structures.map((tokens) => tokens.map((token) => token + random.space()).join('')), ...Array.from({ length: 100 }, () => [random.text(), random.lines()]).flat()];
    (await page.evaluate(observe, texts)).forEach(({ shown, saved, sides, differs }, place) => {
      const text = texts[place], previous = texts.at(place - 1), tokens = structures[place];
      same(shown.Text, text);
      same(shown.Hex.split('\n').map((line) => line.slice(8, 56).replaceAll(' ', '')).join(''), Buffer.from(text).toString('hex'));
      same(saved, encode(text));
      same(JSON.stringify([...sides, differs]), JSON.stringify([previous, text, previous !== text]));
      if (!tokens) return;
      same(shown.JSON.replace(/("(?:[^"\\]|\\[^])*")|[ \n]/g, '$1'), tokens.join(''));
      for (const number of tokens.filter((token) => NUMBERS.includes(token))) same(shown.YAML.includes(` ${number}`), true);
    });
  });

  await check('keys that differ invisibly look different, and their links open them', async () => {
    const names = ['name', 'name ', ' name', 'na\u00adme', 'name\u{e0041}', 'a b', 'a  b', 'a\u00a0b', '\u00e9', 'e\u0301'];
    for (const [place, name] of names.entries()) await put(page, `/alike/${name}`, `value ${place}`);
    await open(page, first, 'keys/%2Falike%2F');
    const links = page.locator('.tree a[data-key]');
    await until(() => links.count(), names.length);
    same(new Set((await links.allInnerTexts()).map((text) => text.replace(/\p{Cf}/gu, '').replace(/\s+/g, ' ').trim().normalize())).size, names.length);
    for (const [place, name] of names.entries()) {
      await page.locator(`.tree a[data-key="${encode(`/alike/${name}`)}"]`).click();
      await panel.getByText(`value ${place}`).waitFor();
    }
  });

  await check('a long key leaves room for its value, and right-to-left parts keep their order', async () => {
    await show(`/long/${'long'.repeat(600)}`, 'value');
    for (const part of ['.detail h2', '.tree a[aria-current]']) same((await page.locator(part).boundingBox()).height < 200, true);
    await show('/\u05d0\u05d1/\u05d2\u05d3/1', 'value');
    const lefts = await page.locator('.detail h2').evaluate((title) => [...title.childNodes].map((node) => {
      const range = new Range();
      range.selectNode(node);
      return range.getBoundingClientRect().left;
    }));
    same(`${lefts.length} ${lefts}`, `5 ${[...lefts].sort((a, b) => a - b)}`);
  });

  await check('Edit warns while JSON is invalid', async () => {
    await show('/values/valid', '{"a": 1}');
    await click('Edit');
    const warning = dialog.getByText('no longer valid JSON');
    await dialog.getByRole('textbox').fill('{"a": 1,}');
    await warning.waitFor();
    await dialog.getByRole('textbox').fill('{"a": 2}');
    await warning.waitFor({ state: 'detached' });
    await save();
  });

  await check('Edit keeps line ends, also while the user types', async () => {
    for (const [place, value] of ['a=1\r\nb=2\r\n', 'a\r\nb\nc\r\\x0d', random.text()].entries()) {
      await show(`/values/ends${place}`, value);
      await click('Edit');
      await page.keyboard.press('Control+End');
      await page.keyboard.type('!');
      await save();
      same(await get(page, `/values/ends${place}`), `${value}!`);
    }
  });

  await check('large numbers are exact, and each change is a difference', async () => {
    await show('/values/id', '{"id":7311469815467589134}', '{"id":7311469815467589135}', '{"id": 7311469815467589135}');
    same(await panel.innerText(), '{\n  "id": 7311469815467589135\n}');
    await page.getByRole('tab', { name: 'History' }).click();
    await until(async () => (await panel.locator('.added').allTextContents()).join(''), '+ {"id": 7311469815467589135}\n+   "id": 7311469815467589135\n');
  });

  await check('Edit does not overwrite the change of another client', async () => {
    await show('/values/limit', 'old');
    await click('Edit');
    await dialog.getByRole('textbox').fill('mine');
    await put(page, '/values/limit', 'theirs');
    await page.locator('[role=tabpanel]').getByText('theirs').waitFor();
    await click('Put');
    await dialog.getByText('+ theirs').waitFor();
    same(`${await get(page, '/values/limit')} ${await dialog.getByRole('textbox').inputValue()}`, 'theirs mine');
    await dialog.getByLabel('Replace that change').check();
    await save();
    same(await get(page, '/values/limit'), 'mine');
  });

  await check('a key that ends with a slash opens', async () => {
    await put(page, '/slash/dir/', 'the value');
    await put(page, '/slash/dir/below', 'another');
    await open(page, first, 'keys/%2Fslash%2F');
    await page.getByRole('link', { name: 'dir/' }).click();
    await panel.getByText('the value').waitFor();
  });

  await check('a large value is shown in parts, and its differences are small', async () => {
    const large = (mark) => JSON.stringify(Array.from({ length: 20000 }, (_, id) => ({ id, name: id % 19000 === 500 ? mark : 'x'.repeat(38) })));
    await show('/values/large', large('old'), large('new'));
    const lines = await panel.locator('.line').count();
    same(lines > 500 && lines < 3000, true);
    await page.getByRole('button', { name: /^Show more \(/ }).waitFor();
    await page.getByRole('tab', { name: 'History' }).click();
    await until(() => panel.locator('.added').count(), 2);
    await api(page, 'kv/deleterange', { key: encode('/values/large') });
    await page.getByText('This key does not exist.').waitFor();
  });

  await check('a refresh keeps tab, folds, focus, selection, branches and typed text', async () => {
    const value = (count) => JSON.stringify({ inner: { hidden: true }, count });
    await put(page, '/kept/open/leaf', '');
    await open(page, first, 'keys');
    await show('/kept/key', value(1));
    await click('open/');
    await page.getByRole('link', { name: 'key', exact: true }).click();
    await page.getByRole('searchbox').fill('typed');
    await page.getByRole('tab', { name: 'YAML' }).click();
    await click('Line 1');
    await put(page, '/kept/key', value(2));
    await until(() => panel.innerText(), 'inner:\ncount: 2');
    same(await page.evaluate(() => document.activeElement.ariaLabel), 'Line 1');
    await panel.getByText('2', { exact: true }).selectText();
    await put(page, '/kept/key', value(3));
    await page.getByText('The new value appears when you end your selection.').waitFor();
    same(await page.evaluate(() => String(getSelection())), '2');
    await page.evaluate(() => getSelection().empty());
    await until(() => panel.innerText(), 'inner:\ncount: 3');
    await api(page, 'kv/deleterange', { key: encode('/kept/key') });
    await page.getByRole('link', { name: 'key', exact: true }).waitFor({ state: 'detached' });
    same(`${await page.getByRole('link', { name: 'leaf' }).count()} ${await page.getByRole('searchbox').inputValue()}`, '1 typed');
  });

  await check('a watch shows the changed fields of an object', async () => {
    await put(page, '/values/object', '{"spec":{"replicas":2,"id":7311469815467589134}}');
    await open(page, first, 'watch/%2Fvalues%2F');
    await page.getByText('Waiting for changes.').waitFor();
    await put(page, '/values/object', '{"spec":{"replicas":2,"id":7311469815467589135}}');
    same(await page.locator('summary').innerText(), 'spec.id: 7311469815467589134 → 7311469815467589135');
    await page.locator('summary').click();
    await page.getByRole('group', { name: 'Difference' }).getByText('"replicas": 2').waitFor();
  });
};
