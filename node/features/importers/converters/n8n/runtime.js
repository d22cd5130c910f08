function n8nScope(input, index) {
  const listOf = (items) => items.map((each, at) => ({ json: each.json, pairedItem: { item: at } }));
  const readers = (all) => ({ all: () => all, first: () => all[0], last: () => all.at(-1) });
  const items = (input.shown ??= listOf(input.items));
  const of = (name) => {
    if (!input.nodes?.[name]) throw new ReferenceError(`${name} has not run`);
    return ((input.lists ??= {})[name] ??= listOf(input.nodes[name]));
  };
  const $ = (name) => ({
    all: () => of(name), first: () => of(name)[0], last: () => of(name).at(-1),
    get item() {
      const json = input.items[index].paired?.[name];
      if (!json) throw new ReferenceError(`item ${index} does not come from one item of ${name}`);
      return { json };
    },
  });
  const $node = new Proxy({}, {
    get(_, name) {
      if (!of(name)[index]) throw new ReferenceError(`${name} has no item ${index}`);
      return of(name)[index];
    },
  });
  const $items = (name) => (name ? of(name) : items);
  return { $json: items[index].json, $input: { ...readers(items), item: items[index] }, $itemIndex: index, $, $node, $items };
}

function n8nValue(compute) {
  try {
    const value = compute();
    return value?.isLuxonDateTime ? String(value) : value;
  } catch (error) {
    if (error instanceof ReferenceError || error?.failsNode) throw error;
    return undefined; // an expression that fails has no value
  }
}

function n8nText(...parts) {
  return parts.map((part) => (part || part === 0 || part === false ? String(part) : "")).join("");
}

function n8nFail(message) {
  throw Object.assign(new TypeError(message), { failsNode: true });
}

function n8nOptional(value, read) {
  return value === undefined || value === null ? undefined : read(value);
}

function n8nMethod(value, name) {
  const isDate = value instanceof Date || value?.isLuxonDateTime;
  const isEmpty = () => !isDate && (!value || (typeof value === "object" && !Object.keys(value).length));
  const methods = { isEmpty, isNotEmpty: () => !isEmpty() };
  if (Array.isArray(value)) Object.assign(methods, { first: () => value[0], last: () => value.at(-1) });
  if (typeof value === "string") methods.parseJson = () => (n8nValue(() => [JSON.parse(value)]) ?? n8nFail("parseJson() needs valid JSON"))[0];
  if (typeof value?.[name] === "function") return value[name];
  return methods[name] ?? n8nFail(`${name}() cannot be called on a value of type ${typeof value}`);
}

function n8nIfEmpty(...given) {
  const [value, otherwise] = given.length === 2 ? given : n8nFail("$ifEmpty needs two arguments");
  return (value ?? "") === "" || (typeof value === "object" && !Object.keys(value).length) ? otherwise : value;
}

function n8nMessage(value) {
  if (value === undefined) throw new TypeError("the message for the model is missing");
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

function n8nJsonPart(compute) {
  const [value] = n8nValue(() => [compute()]) ?? [];
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

function n8nIsObject(value) {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function n8nKeys(path, dots) {
  if (!dots) return [path];
  return [...String(path).matchAll(/\[(?:"([^"]*)"|'([^']*)'|([^\]]*))\]|([^.[\]]+)/g)].map((m) => m[1] ?? m[2] ?? m[3] ?? m[4]);
}

function n8nGet(json, path, dots = true) {
  return Object.hasOwn(json, path) ? json[path] : n8nKeys(path, dots).reduce((value, key) => value?.[key], json);
}

function n8nPut(json, path, value, dots = true) {
  const keys = Object.hasOwn(json, path) ? [path] : n8nKeys(path, dots);
  if (keys.some((key) => ["__proto__", "constructor", "prototype"].includes(key))) return;
  keys.slice(0, -1).forEach((key, at) => {
    if (typeof json[key] !== "object" || json[key] === null) json[key] = /^\d+$/.test(keys[at + 1]) ? [] : {};
    json = json[key];
  });
  json[keys.at(-1) ?? ""] = value;
}

function n8nDrop(json, path, dots = true) {
  const keys = Object.hasOwn(json, path) ? [path] : n8nKeys(path, dots);
  const holder = keys.slice(0, -1).reduce((value, key) => value?.[key], json);
  if (typeof holder === "object" && holder !== null) delete holder[keys.at(-1)];
}

function n8nCopy(value) {
  return value === undefined ? value : JSON.parse(JSON.stringify(value));
}

function n8nCanonical(value) {
  const ordered = (each) => Object.fromEntries(Object.entries(each).sort(([a], [b]) => (a < b ? -1 : 1)));
  return JSON.stringify(value, (_, each) => (n8nIsObject(each) ? ordered(each) : each));
}

function n8nNames(text) {
  return (Array.isArray(text) ? text : String(text ?? "").split(",")).map((name) => name.trim()).filter(Boolean);
}

function n8nMadeOf(json, items) {
  const [first, ...others] = items.map((item) => item.paired ?? {});
  const shared = Object.entries(first ?? {}).filter(([name, one]) => others.every((each) => JSON.stringify(each[name]) === JSON.stringify(one)));
  return shared.length ? { json, paired: Object.fromEntries(shared) } : { json };
}

async function n8nEach(input, goesOn, make) {
  const made = [];
  for (const [index, item] of input.items.entries()) {
    try {
      made.push(...[await make(item, n8nScope(input, index))].flat());
    } catch (error) {
      if (!goesOn) throw error;
      made.push({ ...item, failed: String(error?.message ?? error) });
    }
  }
  return made;
}

async function n8nAll(input, goesOn, make) {
  try {
    return input.items.length ? await make(input.items, n8nScope(input, 0)) : [];
  } catch (error) {
    if (!goesOn) throw error;
    return [{ ...input.items[0], failed: String(error?.message ?? error) }];
  }
}

function n8nParsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    const quoted = text.replace(/"(?:[^"\\]|\\.)*"|'([^'\\]*)'|([A-Za-z_]\w*)(?=\s*:)|,(?=\s*[}\]])/g, (all, single, name) =>
      all === "," ? "" : all[0] === '"' ? all : JSON.stringify(single ?? name));
    return JSON.parse(quoted);
  }
}

function n8nAs(type, value) {
  if (type === "shown") return n8nAs("string", value) ?? String(value);
  if (type === "numeric") return value === null || Number.isNaN(Number(value)) ? value : Number(value);
  if (value === undefined || value === null) return null;
  if (type === "string") return typeof value === "object" ? JSON.stringify(value) : String(value);
  if (type === "number" && !Number.isNaN(Number(value))) return Number(value);
  if (type === "boolean") {
    if (typeof value === "string" && /^(true|false)$/i.test(value)) return value.length === 4;
    if (value !== "" && [0, 1].includes(Number(value))) return Number(value) === 1;
  }
  if (type === "array" || type === "object") {
    const found = typeof value === "string" ? n8nValue(() => n8nParsed(value)) : value;
    if (type === "array" ? Array.isArray(found) : n8nIsObject(found)) return found;
  }
  throw new TypeError(`${JSON.stringify(value)} is no ${type}`);
}

function n8nEdited(item, { fields, raw, keep, names, dots, lenient }) {
  const json = keep === "all" || keep === "except" ? n8nCopy(item.json) : {};
  for (const name of n8nNames(names)) {
    if (keep === "except") n8nDrop(json, name, dots);
    const value = n8nCopy(n8nGet(item.json, name, dots));
    if (keep === "selected" && value !== undefined) n8nPut(json, dots ? name.split(".").at(-1) : name, value, dots);
  }
  if (!fields && (raw ?? null) === null) throw new TypeError("the JSON of the item is missing");
  const given = fields ?? Object.entries(n8nAs("object", raw)).map(([name, value]) => [name, "any", value]);
  for (const [name, type, value] of given) {
    const typed = () => (type === "any" ? value : n8nAs(type, value));
    n8nPut(json, name, n8nCopy(lenient ? (n8nValue(typed) ?? value ?? null) : typed()), dots);
  }
  return { ...item, json };
}

function n8nRenamed(item, keys) {
  const json = n8nCopy(item.json);
  for (const [from, to] of keys) {
    const value = n8nGet(item.json, from);
    if (!from || !to || from === to || value === undefined) continue;
    n8nPut(json, to, n8nCopy(value));
    n8nDrop(json, from);
  }
  return { ...item, json };
}

function n8nReturnedItem(given) {
  if (!n8nIsObject(given)) throw new TypeError("the code has to return objects as items");
  if (!("json" in given)) return { json: given };
  if (!n8nIsObject(given.json)) throw new TypeError("the json of an item has to be an object");
  if (given.binary && Object.keys(given.binary).length) throw new TypeError("files are not carried over");
  const other = Object.keys(given).find((key) => !["json", "binary", "pairedItem", "error", "index"].includes(key));
  if (other) throw new TypeError(`an item has ${other} beside json`);
  return given;
}

function n8nReturnedOne(item, given) {
  return given === null ? [] : { ...item, json: n8nCopy(n8nReturnedItem(given).json) };
}

function n8nReturned(items, returned) {
  const given = returned === null ? [] : [returned].flat();
  if (new Set(given.map((each) => n8nIsObject(each) && "json" in each)).size > 1) throw new TypeError("only some items have json");
  return given.map(n8nReturnedItem).map(({ json, pairedItem }, at) => {
    const guessed = items.length === 1 || given.length === 1 ? 0 : items.length === given.length ? at : [];
    return n8nMadeOf(json, [pairedItem ?? guessed].flat().map((each) => items[each.item ?? each] ?? {}));
  });
}

function n8nPattern(text) {
  const written = /^\/(.*?)\/([gimusy]*)$/.exec(text);
  return written ? new RegExp(written[1], written[2]) : new RegExp(text);
}

function n8nOperand(type, value, { strict, version, instant }) {
  if (value === undefined || value === null || type === "any" || (type === "number" && Number.isNaN(value))) return value;
  if (type === "dateTime") return instant(value);
  if (type === "number" && version >= 3 && (typeof value === "string" ? !value.trim() : Array.isArray(value) && !value.length)) return null;
  if (strict && (Array.isArray(value) ? "array" : typeof value) !== type) throw new TypeError(`${JSON.stringify(value)} is no ${type}`);
  if (type === "boolean" && version >= 2) return n8nValue(() => n8nAs(type, value)) ?? Boolean(value);
  return n8nAs(type, value);
}

function n8nHolds(rule) {
  return rule.conditions[rule.any ? "some" : "every"](([type, operation, given, other]) => {
    const folded = (value) => (rule.ignoreCase && typeof value === "string" ? value.toLowerCase() : value);
    const isAlone = ["exists", "notExists", "empty", "notEmpty", "true", "false"].includes(operation);
    const otherType = type !== "array" ? type : operation.startsWith("length") ? "number" : "any";
    let a = folded(n8nOperand(type, given, rule));
    let b = isAlone ? undefined : n8nOperand(otherType, other, rule);
    if (!/regex/i.test(operation)) b = folded(b);
    const exists = a !== undefined && a !== null && !Number.isNaN(a);
    if (type === "string") [a, b] = [a ?? "", b ?? ""];
    if (type === "array") a = operation.startsWith("length") ? (a ?? []).length : (a ?? []).map(folded);
    if (type === "dateTime" && !isAlone && !(exists && Number.isFinite(b))) return false;
    const name = operation.replace(/^length/, "").toLowerCase();
    const holds = {
      exists: () => exists,
      empty: () => !exists || a === "" || (typeof a === "object" && !Object.keys(a).length),
      equals: () => a === b,
      contains: () => a.includes(b),
      startswith: () => a.startsWith(b),
      endswith: () => a.endsWith(b),
      regex: () => n8nPattern(b).test(a),
      gt: () => a > b, lt: () => a < b, gte: () => a >= b, lte: () => a <= b,
      after: () => a > b, before: () => a < b, afterorequals: () => a >= b, beforeorequals: () => a <= b,
      true: () => Boolean(a), false: () => !a,
    }[name.replace(/^not/, "")]();
    return name.startsWith("not") ? !holds : holds;
  });
}

function n8nHeld(rule) {
  return rule.conditions[rule.any ? "some" : "every"](([type, operation, ...values]) => {
    const [a, b] = type === "dateTime" ? values.map(rule.instant) : values;
    const [left, right] = [String(a || ""), String(b || "")];
    const name = operation.replace(/^(isN|n)ot/, "").replace(/^is/, "").toLowerCase();
    const holds = {
      equal: () => a === b,
      empty: () => [undefined, null, ""].includes(a) || Number.isNaN(a) || (typeof a === "object" && !Object.keys(a).length),
      contains: () => left.includes(right),
      startswith: () => a.startsWith(b),
      endswith: () => a.endsWith(b),
      regex: () => n8nPattern(right).test(left),
      after: () => a > b, before: () => a < b,
      larger: () => (a || 0) > (b || 0), largerequal: () => (a || 0) >= (b || 0),
      smaller: () => (a || 0) < (b || 0), smallerequal: () => (a || 0) <= (b || 0),
    }[name]();
    return /^(isN|n)ot/.test(operation) ? !holds : holds;
  });
}

function n8nRouted(rules, toAll, otherwise) {
  const found = toAll ? rules.flatMap((rule, at) => (n8nHolds(rule) ? [at] : [])) : [rules.findIndex(n8nHolds)].filter((at) => at >= 0);
  return found.length ? found : otherwise;
}

function n8nOutput(given, count) {
  const number = n8nAs("number", given);
  if (!Number.isInteger(number) || number < 0 || number >= count) throw new RangeError(`there is no output ${given}`);
  return [number];
}

function n8nSplit(item, { fields, into, include, others, dots }) {
  const [names, targets, made] = [n8nNames(fields).map((name) => name.replace(/^\$json\./, "")), n8nNames(into), []];
  if (targets.length && targets.length !== names.length) throw new RangeError("each field needs one destination");
  names.forEach((name, at) => {
    const found = n8nGet(item.json, name, dots);
    const elements = found === undefined ? [] : typeof found === "object" && found !== null ? Object.values(found) : [found];
    elements.forEach((element, place) => {
      const spreads = typeof element === "object" && element !== null && include === "noOtherFields" && !targets[at] && names.length === 1;
      made[place] = { ...made[place], ...(spreads ? element : { [targets[at] ?? name]: element }) };
    });
  });
  const rest = include === "allOtherFields" ? n8nCopy(item.json) : {};
  for (const name of names) n8nDrop(rest, name, dots);
  const chosen = include === "selectedOtherFields" ? n8nNames(others).map((name) => [name, n8nGet(item.json, name, dots)]) : [];
  return made.map((json) => ({ ...item, json: { ...rest, ...json, ...Object.fromEntries(chosen) } }));
}

function n8nAggregated(items, { fields, dots, mergeLists, keepMissing }) {
  const json = {};
  const targets = fields.map(([name, target]) => target || name);
  if (!fields.length || new Set(targets).size < targets.length) throw new RangeError("each field needs a name of its own");
  for (const [name, target] of fields.filter(([name]) => name)) {
    const isKept = (value) => keepMissing || (value !== undefined && value !== null);
    const values = items.map((item) => n8nGet(item.json, name, dots)).filter(isKept).map((value) => (Array.isArray(value) ? value.filter(isKept) : value));
    n8nPut(json, target || (dots ? name.split(".").at(-1) : name), mergeLists ? values.flat() : values, dots);
  }
  return [n8nMadeOf(json, items)];
}

function n8nGathered(items, { into, only, without }) {
  const [kept, left] = [n8nNames(only), n8nNames(without)];
  const entries = items.map((item) => Object.entries(item.json).filter(([name]) => !left.includes(name) && (!kept.length || kept.includes(name))));
  return [n8nMadeOf({ [into]: entries.filter((each) => each.length || !(kept.length + left.length)).map(Object.fromEntries) }, items)];
}

function n8nSorted(items, fields, dots) {
  const key = (item, name) => {
    const value = n8nGet(item.json, name, dots);
    return typeof value === "string" ? value.toLowerCase() : value;
  };
  for (const [name] of fields) if (items.every((item) => key(item, name) === undefined)) throw new RangeError(`no item has the field ${name}`);
  return [...items].sort((one, other) =>
    n8nCompared(fields.map(([name, order]) => [key(one, name), key(other, name), order === "descending" ? -1 : 1])));
}

function n8nCompared(pairs) {
  const [a, b, sign = 0] = pairs.find(([one, other]) => n8nCanonical(one) !== n8nCanonical(other)) ?? [];
  const isLess = typeof a === "string" && typeof b === "string" ? a < b : Number(a) < Number(b);
  return isLess ? -sign : sign;
}

function n8nLeaves(value, path) {
  const inner = typeof value === "object" && value !== null ? Object.entries(value) : null;
  return inner ? inner.flatMap(([key, each]) => n8nLeaves(each, path ? `${path}.${key}` : key)) : [path];
}

function n8nDistinct(items, { compare, names, dots, removeOthers }) {
  const given = n8nNames(names);
  if (compare !== "allFields" && !given.length) throw new RangeError("no fields are named");
  const all = [...new Set(items.flatMap((item) => (dots ? n8nLeaves(item.json, "") : Object.keys(item.json))))];
  const keys = compare === "selectedFields" ? given : all.filter((name) => !given.includes(name));
  for (const key of keys) {
    const types = new Set(items.map((item) => n8nGet(item.json, key, dots)).filter((value) => value !== null).map((value) => typeof value));
    if (types.has("undefined") || types.size > 1) throw new TypeError(`the field ${key} is missing in some items, or has several types`);
  }
  const compared = (one, other) => n8nCompared(keys.map((key) => [n8nGet(one.json, key, dots), n8nGet(other.json, key, dots), 1]));
  const sorted = [...items].sort(compared); // equal items with a null among their fields may not meet, as in n8n
  const repeated = new Set(sorted.filter((item, at) => at && !compared(item, sorted[at - 1])));
  return items.filter((item) => !repeated.has(item)).map((item) => {
    if (!removeOthers) return item;
    const json = {};
    for (const key of keys) n8nPut(json, key, n8nGet(item.json, key, dots));
    return { ...item, json };
  });
}

function n8nSummary(items, { aggregation, field, includeEmpty, separator }, dots) {
  const all = items.map((item) => n8nGet(item.json, field, dots));
  const filled = all.filter((value) => value !== undefined && value !== null && value !== "");
  const values = includeEmpty ? all : filled;
  const numbers = filled.filter((value) => typeof value === "number");
  const sum = numbers.reduce((total, value) => total + value, 0);
  const shown = (value) => (typeof value === "object" ? JSON.stringify(value) : String(value));
  return {
    append: () => values,
    concatenate: () => values.map(shown).join(separator),
    count: () => values.length,
    countUnique: () => new Set(values).size,
    sum: () => sum,
    average: () => (numbers.length ? sum / numbers.length : null),
    min: () => filled.reduce((least, value) => (least === null || value < least ? value : least), null),
    max: () => filled.reduce((most, value) => (most === null || value > most ? value : most), null),
  }[aggregation]();
}

function n8nSummarized(items, { fields, by, dots, skipEmpty, mustFind, keysAsTexts }) {
  const prefixes = { append: "appended", concatenate: "concatenated", countUnique: "unique_count" };
  const plain = (name) => name.replace(/[\]["]/g, "").replace(/[ .]/g, "_");
  for (const { field } of fields) {
    if (mustFind && items.every((item) => n8nGet(item.json, field, dots) === undefined)) throw new RangeError(`no item has the field ${field}`);
  }
  const grouped = (members, [name, ...names], keys) => {
    if (name === undefined) {
      const sums = fields.map((each) => [plain(`${prefixes[each.aggregation] ?? each.aggregation}_${each.field}`), n8nSummary(members, each, dots)]);
      return [n8nMadeOf({ ...Object.fromEntries(sums), ...keys }, members)];
    }
    const groups = new Map();
    for (const item of members) {
      let key = n8nGet(item.json, name, dots);
      if (key && typeof key === "object") key = JSON.stringify(key);
      if (skipEmpty && typeof key !== "number" && !key) continue;
      if (keysAsTexts) key = String(key);
      if (!groups.has(key)) groups.set(key, []);
      groups.get(key).push(item);
    }
    return [...groups].flatMap(([key, group]) => grouped(group, names, { [plain(name)]: key, ...keys }));
  };
  return grouped(items, n8nNames(by), {});
}

function n8nDeep(under, over) {
  const fits = (Array.isArray(under) && Array.isArray(over)) || (typeof under === "object" && under !== null && n8nIsObject(over));
  if (!fits) return over;
  const made = n8nCopy(under);
  for (const [key, value] of Object.entries(over)) if (key !== "__proto__") made[key] = n8nDeep(made[key], value);
  return made;
}

function n8nJoined(items, { resolve, shallow }) {
  let parts = items.map((item) => item?.json ?? {});
  const suffixed = (json, at) => Object.fromEntries(Object.entries(json).map(([key, value]) => [`${key}_${at + 1}`, value]));
  if (resolve === "addSuffix") parts = [...parts.map(suffixed), parts.at(-1)];
  if (resolve === "preferInput1") parts = [...parts, parts[0]];
  const json = shallow ? Object.assign({}, ...parts) : parts.reduce(n8nDeep, {});
  return { json, paired: Object.assign({}, ...items.map((item) => item?.paired)) };
}

function n8nByPosition(lists, clash, unpaired, passesOneOn) {
  if (passesOneOn && lists.some((list) => !list.length)) return lists.flat();
  const length = Math[unpaired ? "max" : "min"](...lists.map((list) => list.length));
  return Array.from({ length }, (_, at) => n8nJoined(lists.map((list) => list[at]), clash));
}

function n8nByFields([ours, theirs], { fields, join, from, dots, onlyFirst, clash }) {
  const keyOf = (item, side) => {
    const values = fields.map((pair) => n8nGet(item.json, pair[side], dots));
    return values.includes(undefined) ? undefined : n8nCanonical(values);
  };
  const index = new Map();
  for (const item of theirs) {
    const key = keyOf(item, 1);
    if (key !== undefined && !index.has(key)) index.set(key, [item]);
    else if (key !== undefined && !onlyFirst) index.get(key).push(item);
  }
  const matchesOf = (item) => index.get(keyOf(item, 0)) ?? [];
  const met = new Set(ours.flatMap(matchesOf));
  const [alone, othersAlone] = [ours.filter((item) => !matchesOf(item).length), theirs.filter((item) => !met.has(item))];
  const joined = () => ours.flatMap((item) => matchesOf(item).map((match) => n8nJoined(join === "enrichInput2" ? [match, item] : [item, match], clash)));
  const marked = (items, source) => items.map((item) => ({ ...item, json: { ...item.json, _source: source } }));
  if (join === "keepMatches") return from === "both" ? joined() : from === "input1" ? ours.filter((item) => matchesOf(item).length) : theirs.filter((item) => met.has(item));
  if (join === "keepEverything") return [...joined(), ...alone, ...othersAlone];
  if (join !== "keepNonMatches") return [...joined(), ...(join === "enrichInput1" ? alone : othersAlone)];
  if (from !== "both") return from === "input1" ? alone : othersAlone;
  return ours.length && theirs.length ? [...marked(alone, "input1"), ...marked(othersAlone, "input2")] : [...ours, ...theirs];
}

function n8nEncoded(fields) {
  const pairs = (name, value) => {
    if (value === undefined) return [];
    if (typeof value === "object" && value !== null) return Object.entries(value).flatMap(([key, each]) => pairs(`${name}[${key}]`, each));
    return [`${encodeURIComponent(name)}=${encodeURIComponent(value ?? "")}`];
  };
  return Object.entries(fields).flatMap(([name, value]) => pairs(name, value)).join("&");
}

function n8nNested(fields) {
  const json = {};
  for (const [name, value] of Object.entries(fields)) n8nPut(json, name, value);
  return json;
}

function n8nJson(value) {
  return typeof value === "string" ? JSON.parse(value) : value;
}

function n8nWithQuery(url, query) {
  return query ? `${url}${url.includes("?") ? "&" : "?"}${query}` : url;
}
