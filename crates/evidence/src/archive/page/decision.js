// Checks and shows the explanation of a prediction (docs/formats/evidence.md).

const EXPLAINED = 'lineate 2026 explanation v1';
// What speaks against a value: a field of its feature, the state of that, a style, a label, and the end of a sentence.
const FINDINGS = [
  ['withdrawn', true, 'bad', 'withdrawn', 'came from rows that were withdrawn'],
  ['withdrawn', null, 'open', 'possibly withdrawn', 'may have come from rows that were withdrawn'],
  ['matches', false, 'bad', 'differs from the stored rows', 'differed when the lookup was repeated'],
  ['matches', null, 'open', 'not compared', 'could not be compared with the stored rows'],
];

const fromHex = (digits) => Uint8Array.from(digits.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));

/** Returns the explanation with its records, or nothing if the evidence is about no prediction. Throws if it is missing or changed. */
// biome-ignore lint/correctness/noUnusedVariables: page.js calls it, in the same script.
function checkExplanation(evidence, json, salt) {
  const isStatement = (record) => fieldsOf(record).says === 'explanation' && hex(fieldsOf(record).about) === evidence.subject.id;
  const statements = evidence.ofKinds(['assertion']).map((number) => evidence.record(number)).filter(isStatement);
  if (!statements.length && !json.length && !salt.length) return undefined;
  if (!json.length || !salt.length) throw new Error('the explanation is missing');
  const salted = new Uint8Array(HASH + json.length);
  salted.set(fromHex(text.decode(salt).trim()));
  salted.set(json, HASH);
  blake3(salted, 0, salted.length, EXPLAINED, hash, 0);
  const statement = statements.find((record) => text.decode(evidence.text(fieldsOf(record).value)) === `b3:${hex(hash)}`);
  if (!statement) throw new Error('this is not the explanation that the ledger has a record of');
  // Numbers stay text, because JavaScript would round a key of 64 bits to that of another person.
  const quoted = (token) => (token[0] === '"' ? token : `"${token}"`);
  const stated = JSON.parse(text.decode(json).replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, quoted));
  if (`model:${stated.model}` !== titleOf(evidence.subject, evidence)) throw new Error('the explanation is about another model');
  const records = (stated.records ?? []).map((id) => {
    const record = evidence.named(fromHex(id.slice('b3:'.length)));
    if (!record) throw new Error(`record ${id} is missing, which the explanation names`);
    return record;
  });
  return { ...stated, records, statement };
}

/** Puts a checked explanation at the top of the page. */
// biome-ignore lint/correctness/noUnusedVariables: page.js calls it, in the same script.
function showDecision(page, explanation) {
  const { prediction_id: id, model, output, aliases, approvals, statement } = explanation;
  const warnings = warningsOf(explanation);
  const approval = (one) => `${one.principal}${one.self_approved ? ' (self-approved)' : ''}`;
  const scoring = (one) => [one.model, ', logged ', time(new Date(one.logged_at)), one.held ? ', held' : ''];
  const others = explanation.other_scorings ?? [];
  document.title = `Prediction ${id}`;
  find('title').textContent = document.title;
  find('ancestry').textContent = 'What the model was made from';
  if (warnings.length) {
    find('verdict').className = 'open';
    find('verdict').append(`; ${counted(warnings.length, 'warning')} about the decision`);
  }
  fill('decision', [
    element('h2', 'Which decision?'),
    answer(`${model} predicted ${plain(output)}`),
    warnings,
    facts([
      ['keys', plainPairs(explanation.keys)],
      ['request', plainPairs(explanation.request)],
      ['as of', time(new Date(explanation.as_of))],
      ['logged', time(new Date(explanation.logged_at))],
      ['lookup', explanation.mode === 'served' ? '' : `a later one for this time, in mode ${explanation.mode}`],
      ['service', explanation.service],
      ['aliases then', aliases.join(', ') || 'none'],
      ['approvals then', approvals.map(approval).join(', ') || 'none'],
      ['other scorings', others.length ? shortened(others, scoring) : undefined],
      ['later rows with this id', Number(explanation.later_rows) ? explanation.later_rows : undefined],
      ['other models', explanation.other_models?.join(', ')],
      ['exported', page.signed(statement)],
    ]),
    valuesOf(page, explanation),
    quiet('This is what the store stated at the export. It does not prove what the model computed, or that its service logged the truth.'),
  ]);
  fill('origins', originsOf(page, explanation));
}

function warningsOf(explanation) {
  const features = Object.values(explanation.features);
  const warnings = FINDINGS.flatMap(([field, state, style, , what]) => {
    const { length } = features.filter((feature) => feature[field] === state);
    return length ? [answer(`${length} of ${counted(features.length, 'value')} ${what}`, style)] : [];
  });
  if (explanation.model_warning) warnings.push(answer(explanation.model_warning, 'open'));
  if (explanation.log_withdrawn) warnings.push(answer('This prediction was withdrawn from its log', 'open'));
  if (explanation.lacks_records !== false) {
    warnings.push(answer('This archive may lack records of loads, files and withdrawals behind the values', 'open'));
  }
  return warnings;
}

function valuesOf(page, { features, records }) {
  const loads = new Map(records.filter(({ kind }) => kind === 'load').map((record) => [page.title(record), record]));
  const load = (title) => (loads.has(title) ? page.link(loads.get(title)) : title);
  const row = ([name, feature]) => {
    const findings = FINDINGS.filter(([field, state]) => feature[field] === state);
    const labels = findings.map(([, , style, label]) => element('p', label, { class: style }));
    const origins = [
      ...feature.loads.map(load),
      ...feature.input_loads.map((title) => ['computed from ', load(title)]),
      ...feature.possible_loads.map((title) => ['possibly ', load(title)]),
      ...feature.files,
      ...feature.pushes.map((view) => `pushes to ${view}`),
      ...feature.sources,
    ];
    return [
      [name, feature.expression ? quiet(element('code', feature.expression)) : undefined],
      [plain(feature.value), ['absent', 'deleted', 'expired'].includes(feature.status) ? ` (${feature.status})` : ''],
      [labels.length ? labels : 'matches the stored rows', feature.unknown.map(quiet)],
      [shortened(origins, (origin) => origin), Number(feature.left_out) ? quiet(`and at least ${feature.left_out} more`) : undefined],
    ];
  };
  return tableOf(['feature', 'value', 'state', 'from'], Object.entries(features).map(row));
}

function originsOf(page, { records }) {
  const newest = (kinds) => records.filter(({ kind }) => kinds.includes(kind)).reverse();
  const withdrawal = (record) => element('p', [page.value(fieldsOf(record).about), ' has a ', page.saying(record)], { class: 'open' });
  const row = (record) => {
    const { file, view, rows } = fieldsOf(record);
    const content = view ? [counted(rows, 'row'), ' of ', page.value(view)] : page.sealed(file?.hashes);
    return [page.link(record), page.signed(record), content];
  };
  const all = newest(['load', 'seal', 'source']);
  const table = all.length ? tableOf(['record', 'recorded', 'rows, or hash of the file'], all.slice(0, MOST_ROWS).map(row)) : undefined;
  const label = `${all.length > MOST_ROWS ? `the newest ${MOST_ROWS} of ` : ''}${counted(all.length, 'record')}`;
  return [
    element('h2', 'Which loads, files and withdrawals?'),
    shortened(newest(['assertion']), withdrawal),
    all.length > MOST_LINES ? folded(label, table) : (table ?? quiet('The explanation lists no record of a load or file.')),
  ];
}

function tableOf(titles, rows) {
  const head = element('tr', titles.map((title) => element('th', title, { scope: 'col' })));
  const body = rows.map((cells) => element('tr', cells.map((cell) => element('td', cell))));
  return element('table', [element('thead', head), element('tbody', body)]);
}

/** A logged value as text. */
function plain(value) {
  if (Array.isArray(value)) return `[${value.map(plain).join(', ')}]`;
  return value && typeof value === 'object' ? `{${plainPairs(value)}}` : String(value);
}

function plainPairs(values) {
  return Object.entries(values).map(([name, value]) => `${name}=${plain(value)}`).join(', ');
}
