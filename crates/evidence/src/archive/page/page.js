// Shows evidence. All text from the ledger is set as text, never as markup.

const MOST_ROWS = 200;
// Longer lists and texts are folded.
const MOST_LINES = 6;
// The fields that hold one commitment to a text.
const SEALED_FIELDS = new Set(['by', 'code', 'environment', 'path', 'value', 'order', 'hashes', 'location']);
// The graph is drawn this wide for print, and scaled to the paper.
const PRINT_WIDTH = 900;
const find = (id) => document.getElementById(id);

function element(name, content, attributes = {}) {
  const made = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...[content].flat(Infinity).filter((part) => part !== undefined));
  return made;
}

const quiet = (content) => element('p', content, { class: 'quiet' });
const answer = (content, kind = '') => element('p', content, { class: `answer ${kind}`.trim() });
const folded = (label, content) => element('details', [element('summary', label), content]);
const separated = (parts) => parts.flatMap((part, i) => (i ? [', ', part] : [part]));

/** A time to the second. Its tooltip has the milliseconds. */
function time(date) {
  const exact = date.toISOString();
  return element('time', `${exact.slice(0, 19).replace('T', ' ')} UTC`, { datetime: exact, title: exact });
}

/** Names with what is shown for them. Those with nothing to show are left out. */
function facts(pairs) {
  const row = ([name, shown]) => [element('dt', name), element('dd', shown)];
  const rows = pairs.filter(([, shown]) => shown !== undefined && shown.length !== 0).map(row);
  return rows.length ? element('dl', rows) : undefined;
}

/** Renders values of one archive. */
class Page {
  constructor(evidence) {
    this.evidence = evidence;
    // What was said about each record later, by the number of the record.
    this.about = new Map();
    for (const number of evidence.ofKinds(['assertion', 'evaluation', 'promotion', 'erasure', 'link'])) {
      const record = evidence.record(number);
      const fields = fieldsOf(record);
      for (const name of ['about', 'model', 'from', 'to']) {
        const subject = fields[name] && evidence.named(fields[name]);
        if (subject) this.about.set(subject.number, [...(this.about.get(subject.number) ?? []), record]);
      }
    }
    const erased = evidence.ofKinds(['erasure']).flatMap((number) => fieldsOf(evidence.record(number))['erased texts']);
    this.erased = new Set(erased.map((commitment) => hex(commitment)));
  }

  title(record) {
    return titleOf(record, this.evidence);
  }

  link(record) {
    return element('a', this.title(record), { href: `#${record.sequence}` });
  }

  /** A value of a field: text, a link to another record, or a list. */
  value(value) {
    if (value instanceof Node) return value;
    if (value instanceof Uint8Array) return this.bytes(value);
    if (value instanceof Date) return time(value);
    if (Array.isArray(value)) return this.list(value);
    if (value && typeof value === 'object') return this.fields(value);
    return String(value);
  }

  bytes(value) {
    const record = this.evidence.named(value);
    if (record) return this.link(record);
    const text = this.evidence.text(value);
    if (text) return this.text(text);
    const digits = hex(value);
    if (this.erased.has(digits)) return element('em', 'erased', { class: 'quiet' });
    return element('code', value.length === HASH ? `b3:${digits}` : digits);
  }

  /** The text of a commitment, or why it is not shown. */
  sealed(commitment) {
    if (!commitment) return undefined;
    if (this.evidence.text(commitment) || this.erased.has(hex(commitment))) return this.bytes(commitment);
    return element('em', 'not in this archive', { class: 'quiet', title: `b3:${hex(commitment)}` });
  }

  fields(fields) {
    const isSealed = (name, value) => SEALED_FIELDS.has(name) && value instanceof Uint8Array;
    return facts(Object.entries(fields).map(([name, value]) => [name, isSealed(name, value) ? this.sealed(value) : this.value(value)]));
  }

  /** A sealed text: UTF-8, or a list of hashes or files in CBOR. */
  text(bytes) {
    try {
      const whole = new TextDecoder('utf-8', { fatal: true }).decode(bytes) || '(empty)';
      const lines = whole.split('\n');
      if (lines.length <= MOST_LINES) return element('span', whole, { class: 'text' });
      return [lines[0], folded(counted(lines.length - 1, 'more line'), element('pre', lines.slice(1).join('\n')))];
    } catch {
      const list = decode(bytes)[1];
      const shown = (item) => (item instanceof Uint8Array ? item : { path: item[0], bytes: item[1], blake3: item[2], sha256: element('code', hex(item[3])) });
      return this.list(list.map(shown));
    }
  }

  list(items) {
    const isPair = (item) => Array.isArray(item) && item.length === 2;
    if (!items.length) return undefined;
    if (items.every(isPair)) {
      return this.table(items.map(([key, value]) => [key instanceof Uint8Array ? this.sealed(key) : key, value]));
    }
    return shortened(items, (item) => this.value(item));
  }

  table(pairs) {
    const all = facts(pairs.map(([name, value]) => [name, value instanceof Uint8Array ? this.sealed(value) : this.value(value)]));
    return pairs.length > 2 * MOST_LINES ? folded(counted(pairs.length, 'value'), all) : all;
  }

  /** The columns of a training set with their hashes, which come first in its list of hashes. */
  columns({ columns, hashes, parts }) {
    const text = this.evidence.text(hashes);
    const known = text ? decode(text)[1] : [];
    const rows = columns.map(({ name, type }, i) => element('tr', [
      element('td', name), element('td', type), element('td', known[i] ? element('code', `b3:${hex(known[i])}`) : ''),
    ]));
    const titles = ['column', 'type', parts ? 'hash of its values in the sample' : 'hash of its values'];
    const head = element('tr', titles.map((title) => element('th', title, { scope: 'col' })));
    return folded(counted(rows.length, 'column'), element('table', [element('thead', head), element('tbody', rows)], { class: 'hashes' }));
  }

  /** Keys and features of a view or service, whose definition the record names by its hash. */
  definition(record, fields) {
    const definition = this.evidence.definition(fields.definition);
    return definition && this.table(columnsOf(record.kind, definition));
  }

  /** Everything about one record. */
  details(record) {
    const fields = { ...fieldsOf(record) };
    const lists = [];
    if (record.kind === 'dataset') {
      lists.push(this.columns(fields));
      delete fields.columns;
      delete fields.hashes;
    }
    if (fields.parts) {
      const { location, hashes, files } = fields.parts;
      const total = (list, name) => list.reduce((sum, file) => sum + file[name], 0);
      fields.parts = `${counted(files.length, 'file')} outside the store, ${counted(total(files, 'bytes'), 'byte')}`;
      Object.assign(fields, { location, 'sample in the store': counted(total(fields.files, 'rows'), 'row') });
      delete fields.files;
      lists.push(element('h3', 'Hashes of the parts'), this.sealed(hashes));
    }
    if (record.kind === 'model' && fields.files) {
      const { list: files, number, bytes } = fields.files;
      fields.files = `${counted(number, 'file')}, ${counted(bytes, 'byte')}`;
      lists.push(element('h3', 'Files'), this.sealed(files));
    }
    const definition = fields.definition && this.definition(record, fields);
    if (definition) lists.push(element('h3', 'Columns'), definition);
    const about = this.about.get(record.number) ?? [];
    if (about.length) lists.push(element('h3', 'Said about it later'), shortened(about, (other) => this.saying(other)));
    return [
      element('h2', this.title(record)),
      this.fields({ ...fields, recorded: record.recorded, entry: record.sequence }),
      lists,
      quiet(['id ', element('code', `b3:${record.id}`)]),
    ];
  }

  /** The records of a folded box of the graph. */
  members(box) {
    const line = (record) => [this.link(record), ' ', element('span', time(record.recorded), { class: 'quiet' })];
    return [element('h2', box.title), element('div', listed(box.records, line), { class: 'scroll' })];
  }

  /** A statement about another record, in a line. */
  saying(record) {
    const fields = fieldsOf(record);
    const parts = [this.link(record)];
    if (fields.value) parts.push(': ', this.sealed(fields.value));
    else if (fields.metrics) parts.push(`: ${fields.metrics.map((pair) => pair.join('=')).join(', ')}`);
    return [parts, element('span', [', ', this.signed(record)], { class: 'quiet' })];
  }

  /** Who made a record, and when. */
  signed(record) {
    const { by } = fieldsOf(record);
    return [by && ['by ', this.principal(by), ', '], time(record.recorded)];
  }

  principal(commitment) {
    if (this.evidence.text(commitment)) return this.sealed(commitment);
    return element('em', this.erased.has(hex(commitment)) ? 'a name that was erased' : 'a name that is not in this archive');
  }
}

/** A list of at most `MOST_ROWS` items. */
function listed(items, show) {
  const rows = items.slice(0, MOST_ROWS).map((item) => element('li', show(item)));
  if (items.length > MOST_ROWS) rows.push(element('li', `and ${(items.length - MOST_ROWS).toLocaleString('en')} more`, { class: 'quiet' }));
  return element('ul', rows);
}

/** A list whose end is folded if it is long. */
function shortened(items, show) {
  if (items.length <= MOST_LINES) return listed(items, show);
  const [first, rest] = [items.slice(0, MOST_LINES / 2), items.slice(MOST_LINES / 2)];
  return [listed(first, show), folded(`${rest.length.toLocaleString('en')} more`, listed(rest, show))];
}

/**
 * What an auditor asks first. The proofs cover what the subject was made from, but not that every later statement is in the archive. So
 * no answer claims that there is no approval, or that an alias still points to a model.
 */
class Summary {
  constructor(page, ancestry) {
    const { evidence } = page;
    const { subject } = evidence;
    Object.assign(this, { page, evidence, subject, ancestry, about: page.about.get(subject.number) ?? [] });
    // The fields of the run of a model and of its events, newest first.
    this.events = [];
    let next = subject.kind === 'model' ? evidence.named(fieldsOf(subject).run) : undefined;
    while (next) {
      const fields = fieldsOf(next);
      this.events.push(fields);
      this.run = next;
      next = next.kind === 'run_event' ? evidence.named(fields['previous event'] ?? fields.run) : undefined;
    }
  }

  identity() {
    const { page, subject, about } = this;
    const { project, rows, columns, snapshot } = fieldsOf(subject);
    const promotions = about.filter(({ kind }) => kind === 'promotion').reverse();
    const gates = new Map(promotions.map((record) => [record, this.gateOf(record)]));
    const promotion = (record) => [
      fieldsOf(record).alias, gates.get(record) && ` (${gates.get(record).outcome})`, ' ', element('span', page.signed(record), { class: 'quiet' }),
    ];
    // These stand by themselves, because a long list of promotions is folded.
    const warnings = [...gates.values()].flatMap((gate) => (gate?.warning ? [element('p', gate.warning, { class: 'open' })] : []));
    const endings = about.filter((record) => record.kind === 'erasure' || isEnding(record));
    return [
      answer(nameOf(subject, this.evidence)),
      facts([
        ['project', project],
        ['size', rows === undefined ? undefined : separated([counted(rows, 'row'), ...(columns ? [counted(columns.length, 'column')] : [])])],
        ['snapshot', snapshot && time(snapshot)],
        ['recorded', page.signed(subject)],
        ['promoted to', promotions.length ? shortened(promotions, promotion) : undefined],
        ['id', element('code', `b3:${subject.id}`)],
      ]),
      warnings,
      endings.map((record) => element('p', page.saying(record), { class: 'open' })),
    ];
  }

  /** What the gate said about a promotion, whose report is the next entry of the ledger. Nothing if the archive has no such report. */
  gateOf(promotion) {
    const isReport = (record) => record.kind === 'assertion' && fieldsOf(record).says === 'gate';
    const record = this.about.find((other) => other.sequence === promotion.sequence + 1 && isReport(other));
    if (!record) return undefined;
    const { alias } = fieldsOf(promotion);
    try {
      const { summary, findings, despite } = JSON.parse(new TextDecoder().decode(this.evidence.text(fieldsOf(record).value)));
      if (summary.state === 'passed') return { outcome: 'passed its gate' };
      const failed = findings.filter(({ state }) => state !== 'passed').slice(0, MOST_LINES).map(({ detail }) => detail);
      const reasons = [summary.detail, ...failed].filter(Boolean).join('; ');
      const warning = [`It did not pass the gate of ${alias} (${reasons}). That was overruled `, this.page.signed(promotion), `, because: ${despite}`];
      return { outcome: 'its gate was overruled', warning };
    } catch {
      return { outcome: 'has a gate', warning: `The report of the gate of ${alias} is not in this archive, and may say that it was overruled.` };
    }
  }

  inputs() {
    const { page, subject } = this;
    const { records, isCut } = this.ancestry;
    const { isFolded } = this.evidence;
    const ancestors = records.slice(1);
    const ofKind = (wanted) => ancestors.filter(({ kind }) => kind === wanted);
    const amount = (kind) => {
      const { length } = ofKind(kind);
      return length ? [`${isCut || isFolded ? 'at least ' : ''}${counted(length, nounOf(kind))}`] : [];
    };
    const views = ofKind('view');
    const links = (some) => separated(some.map((view) => this.link(view)));
    const endings = ancestors.flatMap((record) => (page.about.get(record.number) ?? []).filter(isEnding).map((ending) => [record, ending]));
    const ending = ([record, said]) => element('p', [this.link(record), ' has a ', page.saying(said)], { class: 'open' });
    // A source feeds all versions of its view, so its gap can be about a later one.
    const assertions = this.evidence.ofKinds(['assertion']).map((number) => this.evidence.record(number));
    const gaps = assertions.filter((record) => fieldsOf(record).says === 'source_gap');
    const gap = (record) => {
      const view = this.evidence.named(fieldsOf(record).about);
      return element('p', [view ? this.link(view) : 'A view', ' may lack or repeat rows, after an accepted ', page.saying(record)], { class: 'open' });
    };
    const { service, labels } = fieldsOf(subject);
    const direct = subject.kind === 'dataset' ? this.ofDataset(service, labels) : this.ofRun();
    const otherwise = subject.kind === 'model' ? answer('Its run reported no inputs', 'open') : answer(counted(ancestors.length, 'other record'));
    return [
      direct ?? otherwise,
      facts([
        ['views', views.length > MOST_LINES ? folded(counted(views.length, 'view'), links(views)) : links(views)],
        ['rows from', separated(['load', 'seal', 'source', ...(isFolded ? ['collection'] : [])].flatMap(amount))],
      ]),
      isFolded ? element('p', ['Most loads and files are left out and not checked. The ids of the records here commit to them.'], { class: 'open' }) : undefined,
      endings.length ? shortened(endings, ending) : undefined,
      gaps.length ? shortened(gaps, gap) : undefined,
    ];
  }

  ofDataset(service, labels) {
    const file = labels.file && this.evidence.named(labels.file);
    return [answer(this.link(this.evidence.named(service))), quiet(['feature service', file && ['; labels: ', this.link(file)]])];
  }

  /** The inputs of the run. Each is listed once, even if several events or roles name it. */
  ofRun() {
    const roles = new Map();
    for (const { record, role } of this.events.flatMap(({ inputs }) => inputs ?? [])) {
      const input = this.evidence.named(record);
      roles.set(input, (roles.get(input) ?? new Set()).add(role));
    }
    const line = ([input, all]) => {
      const { rows, snapshot } = fieldsOf(input);
      const uses = [...all].filter((role) => role !== 'input').sort().join(' and ').replace('_', ' ');
      const parts = [['', 'training'].includes(uses) ? nounOf(input.kind) : `${nounOf(input.kind)} (${uses})`];
      if (rows !== undefined) parts.push(counted(rows, 'row'));
      if (snapshot) parts.push(['as of ', time(snapshot)]);
      return [answer(this.link(input)), quiet(separated(parts))];
    };
    const isTraining = ([, all]) => Number(all.has('training'));
    return roles.size ? shortened([...roles].sort((one, other) => isTraining(other) - isTraining(one)), line) : undefined;
  }

  approvals() {
    const { page, evidence } = this;
    const all = this.about.filter((record) => record.kind === 'assertion' && fieldsOf(record).says === 'approval');
    // An assertion without a value withdraws the one that it replaces.
    const withdrawals = all.filter((record) => !fieldsOf(record).value);
    const withdrawn = new Set(withdrawals.map((record) => evidence.named(fieldsOf(record).replaces)));
    const standing = all.filter((record) => fieldsOf(record).value && !withdrawn.has(record)).reverse();
    const line = (record) => {
      const { by, value, review } = fieldsOf(record);
      const isAuthor = [fieldsOf(this.subject), ...this.events].some((made) => made.by && hex(made.by) === hex(by));
      const note = evidence.text(value)?.length === 0 ? undefined : page.sealed(value);
      return [answer(page.principal(by), isAuthor ? 'open' : ''), facts([
        [isAuthor ? 'self-approved' : 'approved', element('a', time(record.recorded), { href: `#${record.sequence}` })],
        ['for', review?.alias],
        ['as approver', review && separated(review.approvers.map((name) => page.principal(name)))],
        ['note', note],
      ])];
    };
    return [
      standing.length ? shortened(standing, line) : answer('No approval in this archive', 'open'),
      withdrawals.map((record) => element('p', ['An approval was withdrawn ', page.signed(record)], { class: 'open' })),
    ];
  }

  /** How a model was trained; nothing for other subjects. */
  training() {
    const { page, events, run } = this;
    if (!run) return [];
    const latest = (name) => page.sealed(events.find((event) => event[name])?.[name]);
    const all = (name) => page.list(events.flatMap((event) => event[name] ?? []));
    const evaluations = this.about.filter(({ kind }) => kind === 'evaluation');
    return [
      element('h2', 'How it was trained'),
      facts([
        ['run', [page.link(run), ' ', element('span', page.signed(run), { class: 'quiet' })]],
        ['code', latest('code')],
        ['parameters', all('parameters')],
        ['metrics', all('metrics')],
        ['evaluations', evaluations.length ? shortened(evaluations, (record) => page.saying(record)) : undefined],
        ['environment', latest('environment')],
      ]),
    ];
  }

  link(record) {
    return element('a', nameOf(record, this.evidence), { href: `#${record.sequence}`, title: this.page.title(record) });
  }
}

/** Whether a record says that another one is no longer in use. */
function isEnding(record) {
  return record.kind === 'assertion' && ['removal', 'row_removal', 'retirement', 'withdrawal'].includes(fieldsOf(record).says);
}

/** What was checked, and what remains to be compared by a person. Throws if the signature is wrong. */
async function verdict(evidence, took) {
  const { checkpoint, count } = evidence;
  const keys = await keysOf(evidence);
  const last = keys[keys.length - 1];
  const isSigned = await isCheckpointSigned(checkpoint, last?.key);
  if (isSigned === false) throw new Error('the signature of the checkpoint is wrong');
  const lines = [['good', `${count.toLocaleString('en')} records are unchanged and in the ledger (checked here in ${Math.round(took)} ms).`]];
  let heading = ['good', 'Intact and signed'];
  if (isSigned) {
    lines.push(['good', 'The checkpoint of the ledger is signed. Compare the key with the one that you were given:']);
    lines.push(['key', verifierOf(checkpoint.origin, last.key)]);
  } else if (last && checkpoint.signatures) {
    heading = ['open', 'Signature not checked'];
    lines.push(['open', 'This browser cannot check the signature. verify.py can, which is in the same archive.']);
  } else {
    heading = ['open', 'Consistent, but not signed'];
    lines.push(['open', 'The checkpoint is not signed. Compare it with one that you kept:']);
    lines.push(['key', `${checkpoint.size}:${hex(checkpoint.root)}`]);
  }
  const handovers = keys.slice(1).map(({ isHandedOver }) => isHandedOver);
  if (handovers.includes(false)) {
    if (isSigned) heading = ['open', 'Signed, but the key changed'];
    lines.push(['open', 'An earlier key did not sign that another one took its place. Ask why.']);
  } else if (handovers.length && !handovers.includes(undefined)) {
    lines.push(['good', 'Earlier keys of the ledger signed that this one took their place.']);
  }
  return { heading, lines };
}

function showVerdict({ heading: [kind, heading], lines }) {
  fill('status', [answer(heading, kind), lines.map(([style, line]) => element('p', line, { class: style }))]);
  Object.assign(find('verdict'), { className: kind, textContent: heading, hidden: kind === 'bad' });
}

/** Shows nothing but the failure, because nothing in the archive is proven then. */
function showFailure(problem) {
  const lines = [
    ['reason', `This evidence is not intact: ${problem.message}.`],
    ['', 'Its records are not shown, because they are not proven. Ask for a new archive, and check both with verify.py.'],
  ];
  showVerdict({ heading: ['bad', 'No. Do not rely on this archive'], lines });
  find('title').textContent = document.title = 'This evidence failed its checks';
  document.body.dataset.state = 'bad';
}

function fill(id, content) {
  find(id).replaceChildren(...element('div', content).childNodes);
}

/** Lists the records whose title or id has a text. */
function list(page, wanted) {
  const { evidence } = page;
  const words = wanted.trim().toLowerCase().replace('b3:', '');
  const rows = [];
  let count = words ? 0 : evidence.count;
  for (let number = 0; number < evidence.count && (words || number < MOST_ROWS); number++) {
    const record = evidence.record(number);
    const isWanted = page.title(record).toLowerCase().includes(words) || record.kind === words || record.id.startsWith(words);
    if (!isWanted) continue;
    if (words) count += 1;
    if (rows.length === MOST_ROWS) continue;
    const cells = [String(record.sequence), page.link(record), time(record.recorded)];
    rows.push(element('tr', cells.map((cell) => element('td', cell))));
  }
  find('records').replaceChildren(...rows);
  find('count').textContent = `${count > rows.length ? `the first ${rows.length} of ` : ''}${counted(count, 'record')}`;
}

/** Draws the graph for the width of the page, and shows the record or the folded box that the address names: `#12` or `#12+`. */
function explore(page, graph) {
  const { evidence } = page;
  const svg = find('graph');
  let chosen;
  const mark = () => {
    for (const node of svg.querySelectorAll('.node')) node.classList.toggle('chosen', node.dataset.entry === chosen?.entry);
  };
  const show = () => {
    const number = evidence.sequences.indexOf(Number.parseInt(location.hash.slice(1), 10));
    const record = number < 0 ? evidence.subject : evidence.record(number);
    chosen = graph.boxOf.get(record);
    fill('details', chosen && location.hash.endsWith('+') ? page.members(chosen) : page.details(record));
    mark();
    return number >= 0;
  };
  const reveal = () => {
    if (show()) find('details').scrollIntoView({ block: 'nearest' });
  };
  let drawnWidth;
  const redraw = (width) => {
    if (!width || width === drawnWidth) return;
    drawnWidth = width;
    draw(svg, graph.boxes, width, (box) => {
      if (location.hash === `#${box.entry}`) reveal();
      else location.hash = box.entry;
    });
    mark();
  };
  const fit = () => redraw(Math.floor(svg.getBoundingClientRect().width));
  let closed = [];
  addEventListener('hashchange', reveal);
  addEventListener('resize', fit);
  addEventListener('beforeprint', () => {
    closed = [...document.querySelectorAll('details:not([open])')];
    for (const fold of closed) fold.open = true;
    redraw(PRINT_WIDTH);
  });
  addEventListener('afterprint', () => {
    for (const fold of closed) fold.open = false;
    fit();
  });
  show();
  fit();
}

function showEvidence(evidence, explanation) {
  const page = new Page(evidence);
  const ancestry = ancestryOf(evidence);
  const summary = new Summary(page, ancestry);
  find('title').textContent = document.title = page.title(evidence.subject);
  find('question').textContent = `Which ${nounOf(evidence.subject.kind)}?`;
  fill('subject', summary.identity());
  fill('inputs', summary.inputs());
  fill('approvals', summary.approvals());
  fill('training', summary.training());
  if (explanation) showDecision(page, explanation);
  find('wanted').addEventListener('input', (event) => list(page, event.target.value));
  list(page, '');
  const graph = graphOf(ancestry, evidence);
  if (graph.isCut) find('more').textContent = 'The graph has only the nearest records. The search below finds all of them.';
  explore(page, graph);
}

async function main() {
  const since = performance.now();
  let evidence;
  let explanation;
  let took;
  try {
    const embedded = (id) => fromBase64(find(id)?.textContent.trim() ?? '');
    evidence = check(embedded('evidence'));
    explanation = checkExplanation(evidence, embedded('explanation.json'), embedded('explanation.salt'));
    took = performance.now() - since;
    showVerdict(await verdict(evidence, took));
  } catch (problem) {
    showFailure(problem);
    return;
  }
  // This makes the sections visible, which the graph needs to know its width.
  document.body.dataset.state = 'good';
  showEvidence(evidence, explanation);
  // Both in milliseconds: the checks, and everything since the page was opened.
  Object.assign(document.body.dataset, { took, ready: performance.now() });
}

main();
