// What the fields of records mean (docs/formats/record.md), by their numbers. A list after a name describes what is inside the field.

const FOREIGN = ['foreign', ['time', 'name', 'event']];
const INPUTS = ['inputs', ['record', 'role']];
const FIELDS = {
  genesis: ['store', 'hashes', 'secret', ['previous log', ['store', 'size', 'root']], 'key'],
  source: ['project', 'path', ['file', ['hashes', 'bytes', 'rows', 'format']], FOREIGN, 'run', 'read as'],
  view: ['project', 'name', 'version', 'definition', 'entity', 'previous version', 'computed from'],
  service: ['project', 'name', 'version', 'definition', 'views'],
  load: ['project', 'view', 'files', 'number', 'rows', 'deleted rows', 'hashes', 'loaded', 'by', 'run'],
  seal: ['project', 'view', 'earlier views', 'first write', 'last write', 'rows', 'written by', 'hashes', 'sources'],
  dataset: [
    'project', 'name', 'version', 'service', 'views', ['labels', ['file', 'columns', 'time column', 'split', 'further files']],
    'mode', 'snapshot', 'contract', 'made from', 'rows', ['columns', ['name', 'type']], ['files', ['bytes', 'rows']],
    'hashes', 'by', 'run', ['parts', ['location', 'hashes', ['files', ['bytes', 'rows']]]],
  ],
  run: [
    'project', 'job', 'run', 'parent run', 'state', INPUTS, 'code', 'environment', 'parameters', 'by', FOREIGN,
  ],
  run_event: [
    'project', 'run', 'previous event', 'state', INPUTS, 'outputs', 'parameters', 'metrics', 'by', FOREIGN,
    'parent run', 'code', 'environment',
  ],
  model: ['project', 'name', 'version', 'run', ['files', ['list', 'number', 'bytes']], 'by', FOREIGN],
  evaluation: ['project', 'model', 'metrics', 'dataset', 'by', FOREIGN],
  promotion: ['project', 'alias', 'model', 'previous promotion', 'by', FOREIGN],
  assertion: ['project', 'about', 'says', 'value', 'replaces', 'by', FOREIGN, ['review', ['alias', 'approvers']]],
  collection: ['project', 'members'],
  erasure: ['project', 'about', 'erased texts', 'by', 'order', 'erased rows'],
  link: ['project', 'from', 'relation', 'to', ['columns', ['column', 'source']], 'certainty', 'by', FOREIGN],
  access: [
    'action', 'time', 'by', 'caller', ['roles', ['role', 'project', 'services']], 'expires', 'granted', 'governed project',
    'microseconds to keep reads',
  ],
  signing_key: ['key', 'previous key', 'signature of the previous key', 'by'],
};
const TIMES = new Set(['time', 'loaded', 'first write', 'last write', 'snapshot', 'expires', 'granted']);

/** The fields of a record by their names. */
function fieldsOf(record) {
  record.fields ??= named(decode(record.bytes)[2], FIELDS[record.kind] ?? []);
  return record.fields;
}

function named(map, names) {
  const fields = {};
  for (const key of Object.keys(map)) {
    const entry = names[key] ?? `field ${key}`;
    const [name, inner] = typeof entry === 'string' ? [entry] : entry;
    const value = map[key];
    if (inner) fields[name] = Array.isArray(value) ? value.map((item) => named(item, inner)) : named(value, inner);
    else fields[name] = TIMES.has(name) ? new Date(value / 1000) : value;
  }
  return fields;
}

/** The name that people use for a record, as on the command line. A file is known by its path, which is a sealed text. */
function titleOf(record, evidence) {
  record.title ??= titled(record, evidence);
  return record.title;
}

function titled(record, evidence) {
  const fields = fieldsOf(record);
  const { project, name, version } = fields;
  switch (record.kind) {
    case 'view': case 'service': case 'dataset': case 'model': return `${record.kind}:${project}/${name}@v${version}`;
    case 'load': return `load:${project}/l${fields.number}`;
    case 'run': return `run:${project}/${fields.job}`;
    case 'source': {
      const path = evidence.text(fields.path);
      return path ? new TextDecoder().decode(path) : fields.file ? 'file' : 'source';
    }
    case 'run_event': return `event: ${fields.state ?? 'reported'}`;
    case 'promotion': return `alias ${fields.alias}`;
    case 'assertion': return fields.says;
    case 'seal': return `rows until ${fields['last write'].toISOString().slice(0, 10)}`;
    default: return record.kind.replace('_', ' ');
  }
}

/** The numbers of all records that the fields of a record name, each with the name of the field. */
function referencesOf(record, evidence) {
  const found = new Map();
  const visit = (value, name) => {
    if (value instanceof Uint8Array) {
      const number = evidence.records.index.find(value);
      if (number >= 0 && !found.has(number)) found.set(number, name);
    } else if (value && typeof value === 'object' && !(value instanceof Date)) {
      for (const [key, inner] of Object.entries(value)) visit(inner, Array.isArray(value) ? name : key);
    }
  };
  for (const [name, value] of Object.entries(fieldsOf(record))) visit(value, name);
  return found;
}
