const KNOWN = ["attrkey", "charkey", "explicitArray", "explicitRoot", "ignoreAttrs", "mergeAttrs", "trim", "headless", "rootName"];
const ENTITIES = { lt: "<", gt: ">", amp: "&", quot: '"', apos: "'" };
const PIECE = /<!--.*?-->|<\?.*?\?>|<!\[CDATA\[(.*?)\]\]>|<!DOCTYPE(?:[^[>]|\[.*?\])*>|<\/([^\s>]+)\s*>|<([^\s/>!?<]+)((?:\s+[^\s=/>]+\s*=\s*(?:"[^"]*"|'[^']*'))*)\s*(\/?)>|([^<]+)/sy;

const decoded = (text) => text.replace(/&(#x?)?(\w*)(;?)/g, (all, number, name, end) => {
  if (!end || !(number || has(ENTITIES, name))) throw new Error(`${all} is no entity of XML`);
  return number ? String.fromCodePoint(parseInt(name, number === "#" ? 10 : 16)) : ENTITIES[name];
});

function read(text, options) {
  const { attrkey, charkey } = options, open = [];
  const add = ({ fields }, name, value) => {
    if (!has(fields, name)) fields[name] = options.explicitArray === false ? value : [value];
    else if (Array.isArray(fields[name])) fields[name].push(value);
    else fields[name] = [fields[name], value];
  };
  if (!text.trim()) return null;
  for (let at = 0; at < text.length; at = PIECE.lastIndex) {
    PIECE.lastIndex = at;
    const [all, literal, ended, name, attributes, isEmpty, plain] = PIECE.exec(text) ?? [];
    if (!all || (!open.length && plain?.trim())) throw new Error(`there is no XML at character ${at + 1}`);
    if (open.length && (literal ?? plain)) open.at(-1).text += literal ?? decoded(plain);
    if (name) open.push({ name, text: "", fields: Object.create(null) });
    for (const [, key, , value] of (options.ignoreAttrs ? "" : attributes ?? "").matchAll(/([^\s=]+)\s*=\s*(["'])(.*?)\2/gs)) {
      if (options.mergeAttrs) add(open.at(-1), key, decoded(value));
      else (open.at(-1).fields[attrkey] ??= {})[key] = decoded(value);
    }
    if (!ended && !isEmpty) continue;
    const element = open.pop();
    if (ended && element?.name !== ended) throw new Error(`the element ${ended} is not open at character ${at + 1}`);
    const own = options.trim && element.text.trim() ? element.text.trim() : element.text;
    const value = Object.keys(element.fields).length ? { ...(own.trim() && { [charkey]: own }), ...element.fields } : own;
    if (!open.length) return options.explicitRoot === false ? value : { [element.name]: value };
    add(open.at(-1), element.name, value);
  }
  throw new Error("the XML ends within an element");
}

function written(name, value, options, indent) {
  if (Array.isArray(value)) return value.map((each) => written(name, each, options, indent)).join("");
  const escaped = (text, signs) => String(text ?? "").replace(signs, (sign) => `&${Object.keys(ENTITIES).find((each) => ENTITIES[each] === sign)};`);
  const fields = isObject(value) ? value : { [options.charkey]: value }, [before, after] = indent === undefined ? ["", ""] : [indent, "\n"];
  const attributes = Object.entries(fields[options.attrkey] ?? {}).map(([key, each]) => ` ${key}="${escaped(each, /[&<"]/g)}"`).join("");
  const parts = Object.entries(fields).filter(([key]) => key !== options.attrkey), hasElements = parts.some(([key]) => key !== options.charkey);
  const inner = parts.map(([key, each]) => {
    if (key !== options.charkey) return written(key, each, options, after ? indent + "  " : undefined);
    return hasElements && after ? `${indent}  ${escaped(each, /[&<>]/g)}\n` : escaped(each, /[&<>]/g);
  }).join("");
  if (!inner) return `${before}<${name}${attributes}/>${after}`;
  return `${before}<${name}${attributes}>${hasElements ? after + inner + before : inner}</${name}>${after}`;
}

function write(value, options, isPretty) {
  const [name, root] = Object.keys(value).length === 1 && !options.rootName ? Object.entries(value)[0] : [options.rootName ?? "root", value];
  const head = options.headless ? "" : `<?xml version="1.0" encoding="UTF-8" standalone="yes"?>${isPretty ? "\n" : ""}`;
  return head + written(name, Array.isArray(root) ? Object.assign({}, ...root) : root, options, isPretty ? "" : undefined).trimEnd();
}

function take(msg) {
  const value = get(msg, settings.property), given = isObject(msg.options) ? msg.options : undefined;
  const unknown = Object.keys(given ?? {}).find((name) => !KNOWN.includes(name) && name !== "async");
  if (unknown) throw new NotCarriedOver(`the option ${unknown} of xml is not carried over; these are: ${KNOWN.join(", ")}`);
  const options = { attrkey: "$", charkey: "_", ...given };
  if (typeof value === "string") put(msg, settings.property, read(value, { ...options, ...settings.keys }));
  else if (typeof value === "object") put(msg, settings.property, write(value, options, Boolean(given)));
  else if (value !== undefined) return;
  send(msg);
}
return takeAll({ take });
