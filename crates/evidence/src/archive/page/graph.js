// Draws what a record was made from: in columns from left to right if they fit, otherwise one box below the other.

const MOST_ANCESTORS = 5000;
const MOST_BOXES = 60;
// More loads of one view than this share a box. So do their files and runs.
const MOST_ALIKE = 3;
const BOX = { height: 44, leastWidth: 124, mostWidth: 220, padding: 10 };
const GAP = { row: 10, leastColumn: 28, mostColumn: 96, arcs: 36 };
const MOST_TREE_WIDTH = 480;
// What a run made came later than the run. Neither its parent nor what a promotion replaced had a part in it.
const NOT_ANCESTRY = ['outputs', 'parent run', 'previous promotion'];
const NOUNS = { dataset: 'training set', seal: 'streamed segment' };

const nounOf = (kind) => NOUNS[kind] ?? kind.replace('_', ' ');
const counted = (count, noun) => `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;

/** The title of a record without its kind and its project or directory. */
function nameOf(record, evidence) {
  const title = titleOf(record, evidence);
  if (record.kind === 'seal') return title.replace('rows ', '');
  return title.split('/').pop() || title;
}

/** The subject and the records from which it was made, nearest first, and those that each of them names. */
// biome-ignore lint/correctness/noUnusedVariables: page.js calls it, in the same script.
function ancestryOf(evidence) {
  const inputs = new Map([[evidence.subject, []]]);
  let isCut = false;
  for (const [record, found] of inputs) {
    for (const [number, name] of referencesOf(record, evidence)) {
      if (NOT_ANCESTRY.includes(name)) continue;
      const input = evidence.record(number);
      if (!inputs.has(input) && inputs.size < MOST_ANCESTORS) inputs.set(input, []);
      if (inputs.has(input)) found.push(input);
      else isCut = true;
    }
  }
  return { records: [...inputs.keys()], inputs, isCut };
}

/** The boxes of the graph, and the box of each record. Events are a part of their run, and collections are replaced by their members. */
// biome-ignore lint/correctness/noUnusedVariables: page.js calls it, in the same script.
function graphOf({ records, inputs, isCut }, evidence) {
  const [subject] = records;
  const runOf = (record) => (record.kind === 'run_event' && record !== subject && evidence.named(fieldsOf(record).run)) || record;
  const isDrawn = (record) => record.kind !== 'collection' || record === subject;
  const drawnInputs = (record) => inputs.get(record).flatMap((input) => (isDrawn(input) ? [input] : drawnInputs(input)));
  const edges = records.filter(isDrawn).flatMap((record) => drawnInputs(record).map((input) => [runOf(record), runOf(input)]));

  const boxOf = new Map();
  const groups = alike(subject, edges).flatMap((group) => (group.length > MOST_ALIKE ? [group] : group.map((record) => [record])));
  const boxes = groups.slice(0, MOST_BOXES).map((group) => boxFor(group, evidence));
  for (const box of boxes) for (const record of box.records) boxOf.set(record, box);
  for (const [record, input] of edges) if (boxOf.has(input)) boxOf.get(record)?.inputs.add(boxOf.get(input));
  // The lines from a training set to the views of its service would only repeat those of the service.
  for (const box of boxes.filter(({ kind }) => kind === 'dataset')) {
    const service = [...box.inputs].find(({ kind }) => kind === 'service');
    for (const view of service?.inputs ?? []) box.inputs.delete(view);
  }
  return { boxes: layered(boxes[0]), boxOf, isCut: isCut || groups.length > MOST_BOXES };
}

/** Groups the loads of each view, its streamed segments, and the sources and runs behind each such group. Other records stay alone. */
function alike(subject, edges) {
  const groups = new Map([['subject', [subject]]]);
  const keys = new Map([[subject, 'subject']]);
  for (const [user, record] of edges) {
    if (keys.has(record)) continue;
    const { kind } = record;
    let key = record.id;
    if (kind === 'load' || kind === 'seal') key = `${kind} ${hex(fieldsOf(record).view)}`;
    if (kind === 'source' || (kind === 'run' && ['load', 'source'].includes(user.kind))) key = `${kind} ${keys.get(user)?.slice(-80)}`;
    keys.set(record, key);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(record);
  }
  return [...groups.values()];
}

function boxFor(records, evidence) {
  records.sort((one, other) => one.number - other.number);
  const [first] = records;
  const { kind, sequence } = first;
  const box = { records, kind, inputs: new Set(), layer: 0 };
  const rows = records.map((record) => fieldsOf(record).rows ?? fieldsOf(record).file?.rows);
  const size = rows.includes(undefined) ? undefined : counted(rows.reduce((sum, count) => sum + count), 'row');
  if (records.length === 1) {
    const caption = size && kind === 'load' ? `load, ${size}` : nounOf(kind);
    return { ...box, entry: `${sequence}`, title: titleOf(first, evidence), name: nameOf(first, evidence), caption };
  }
  const name = counted(records.length, nounOf(kind));
  const view = fieldsOf(first).view && evidence.named(fieldsOf(first).view);
  return { ...box, entry: `${sequence}+`, title: view ? `${name} of ${titleOf(view, evidence)}` : name, name, caption: size ?? nounOf(kind) };
}

/**
 * Puts each box into a later layer than all that were made from it. A run that reads what it made itself closes a circle; the line back to
 * the run is left out. Returns the boxes in the order of a tree, in which each has a `parent` and a `depth`.
 */
function layered(subject) {
  const [path, done] = [new Set(), new Set()];
  const visit = (box, parent) => {
    Object.assign(box, { parent, depth: path.size });
    path.add(box);
    for (const input of [...box.inputs].reverse()) {
      if (path.has(input)) box.inputs.delete(input);
      else if (!done.has(input)) visit(input, box);
    }
    path.delete(box);
    done.add(box);
  };
  visit(subject);
  const boxes = [...done].reverse();
  for (const box of boxes) for (const input of box.inputs) input.layer = Math.max(input.layer, box.layer + 1);
  return boxes;
}

/** Places the layers side by side, each box near those that name it. Returns the line between two boxes, or nothing if they do not fit. */
function inColumns(boxes, width) {
  const layers = [];
  for (const box of boxes) {
    layers[box.layer] ??= [];
    layers[box.layer].push(box);
  }
  const gaps = layers.length - 1;
  const room = (width - gaps * GAP.leastColumn) / layers.length;
  if (room < BOX.leastWidth) return undefined;
  const boxWidth = Math.floor(Math.min(BOX.mostWidth, Math.max(BOX.leastWidth, room * 0.88)));
  const gap = Math.floor(Math.min(GAP.mostColumn, (width - layers.length * boxWidth) / (gaps || 1)));
  const tallest = Math.max(...layers.map((layer) => layer.length));
  layers.forEach((layer, column) => {
    const wish = (box) => {
      const users = boxes.filter((user) => user.inputs.has(box));
      return users.reduce((sum, { y }) => sum + y, 0) / (users.length || 1);
    };
    layer.sort((one, other) => wish(one) - wish(other));
    layer.forEach((box, row) => {
      const y = (row + (tallest - layer.length) / 2) * (BOX.height + GAP.row);
      Object.assign(box, { x: column * (boxWidth + gap), y, width: boxWidth });
    });
  });
  return (from, to) => {
    let [x, y] = [from.x + boxWidth, middleOf(from)];
    let line = `M${x} ${y}`;
    const curveTo = (right, end) => `C${x + gap / 2} ${y} ${right - gap / 2} ${end} ${right} ${end}`;
    // A line that skips a layer passes between its boxes. Behind one, it would seem to end there.
    for (const layer of layers.slice(from.layer + 1, to.layer)) {
      const passages = layer.flatMap((box) => [box.y - GAP.row / 2, box.y + BOX.height + GAP.row / 2]);
      const distance = (passage) => Math.abs(passage - (y + middleOf(to)) / 2);
      const [passage] = passages.sort((one, other) => distance(one) - distance(other));
      line += `${curveTo(layer[0].x, passage)}L${layer[0].x + boxWidth} ${passage}`;
      [x, y] = [layer[0].x + boxWidth, passage];
    }
    return line + curveTo(to.x, middleOf(to));
  };
}

/** Places the boxes below each other as a tree. Returns the line between two boxes: those of the tree are on the left, others on the right. */
function inRows(boxes, width) {
  const deepest = Math.max(1, ...boxes.map(({ depth }) => depth));
  const indent = Math.min(18, (width * 0.3) / deepest);
  const isTree = boxes.every((box) => [...box.inputs].every(({ parent }) => parent === box));
  const right = Math.min(width - (isTree ? 0 : GAP.arcs), MOST_TREE_WIDTH);
  boxes.forEach((box, row) => {
    const x = Math.round(box.depth * indent);
    Object.assign(box, { x, y: row * (BOX.height + GAP.row), width: right - x });
  });
  return (from, to) => {
    const [start, end] = [middleOf(from), middleOf(to)];
    const rail = from.x + Math.round(indent / 2);
    if (to.parent === from) return `M${rail} ${from.y + BOX.height}L${rail} ${end}L${to.x} ${end}`;
    const bend = right + Math.round(Math.min(GAP.arcs * 1.3, 12 + (end - start) / 16));
    return `M${right} ${start}C${bend} ${start} ${bend} ${end} ${right} ${end}`;
  };
}

const middleOf = ({ y }) => y + BOX.height / 2;

/** Leaves out the middle of an SVG text until it fits. Names differ most at their ends. */
function shorten(label, width) {
  const letters = [...label.textContent];
  let kept = Math.min(letters.length, 200);
  while (kept > 2 && label.getComputedTextLength() > width) {
    kept = Math.min(kept - 1, Math.floor((kept * width) / label.getComputedTextLength()));
    const half = Math.max(1, kept >> 1);
    label.textContent = `${letters.slice(0, half).join('')}…${letters.slice(-half).join('')}`;
  }
}

/** Draws the boxes into an SVG element of a width in pixels. `choose` is called with a box that is clicked. */
// biome-ignore lint/correctness/noUnusedVariables: page.js calls it, in the same script.
function draw(svg, boxes, width, choose) {
  // A pixel on each side is left for the borders.
  const lineOf = inColumns(boxes, width - 2) ?? inRows(boxes, width - 2);
  const height = Math.max(...boxes.map(({ y }) => y)) + BOX.height;
  svg.setAttribute('viewBox', `-1 ${-GAP.row} ${width} ${height + 2 * GAP.row}`);
  svg.replaceChildren();
  const add = (parent, name, attributes, content) => {
    const made = document.createElementNS('http://www.w3.org/2000/svg', name);
    for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
    if (content !== undefined) made.textContent = content;
    return parent.appendChild(made);
  };
  const lines = boxes.flatMap((box) => [...box.inputs].map((input) => [box, input, add(svg, 'path', { d: lineOf(box, input) })]));
  const highlight = (box) => {
    for (const [from, to, line] of lines) line.classList.toggle('near', from === box || to === box);
  };
  const labels = [];
  for (const box of boxes) {
    const { x, y } = box;
    const style = `node ${box.kind}${box.records.length > 1 ? ' folded' : ''}`;
    const node = add(svg, 'g', { class: style, tabindex: 0, role: 'button', 'data-entry': box.entry });
    add(node, 'title', {}, box.title);
    add(node, 'rect', { x, y, width: box.width, height: BOX.height, rx: 6 });
    labels.push([add(node, 'text', { x: x + BOX.padding, y: y + 17, class: 'caption' }, box.caption), box]);
    labels.push([add(node, 'text', { x: x + BOX.padding, y: y + 34 }, box.name), box]);
    node.addEventListener('click', () => choose(box));
    node.addEventListener('keydown', (event) => {
      if (event.key !== 'Enter' && event.key !== ' ') return;
      event.preventDefault();
      choose(box);
    });
    for (const type of ['mouseenter', 'focusin']) node.addEventListener(type, () => highlight(box));
    for (const type of ['mouseleave', 'focusout']) node.addEventListener(type, () => highlight());
  }
  for (const [label, box] of labels) shorten(label, box.width - 2 * BOX.padding);
}
