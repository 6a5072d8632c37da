// Reads the definitions of views and services (docs/formats/command.md, definition hashes).

const TYPES = ['bool', 'int32', 'int64', 'float32', 'float64', 'string', 'bytes', 'timestamp', 'date', 'uuid', 'json'];
const KEY_TYPES = ['bool', 'int64', 'string', 'bytes', 'date', 'timestamp', 'uuid', 'uint64'];

function typeName([number, [first, second]]) {
  switch (number) {
    case 11: return `decimal(${first},${second})`;
    case 12: return `list<${typeName(first)}>`;
    case 13: return `map<string,${typeName(first)}>`;
    case 14: return `struct<${first.map(([name, type]) => `${name}:${typeName(type)}`).join(',')}>`;
    case 15: return `vector<${first ? 'float64' : 'float32'},${second}>`;
    case 16: return 'uint64';
    case 17: return 'duration';
    default: return TYPES[number] ?? 'unknown';
  }
}

/** The columns of a view with their types, or the features of a service with where they come from. */
function columnsOf(kind, definition) {
  const form = decode(definition.subarray(1));
  if (kind === 'service') return form[3].map(([view, version, alias, feature]) => [`${alias}__${feature}`, `${view}@v${version}`]);
  const keys = form[4].map(([name, [type]]) => [name, `${KEY_TYPES[type]}, key`]);
  return [...keys, ...form[9].map(([name, type]) => [name, typeName(type)])];
}
