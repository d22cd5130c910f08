function n8nClock(input) {
  const $now = n8nDate(Date.parse(input.now), input.zone);
  return { $now, $today: $now.startOf("day"), DateTime: { now: () => $now } };
}

function n8nOffset(ms, zone) {
  if (zone === "UTC") return 0;
  const format = ((n8nOffset.formats ??= {})[zone] ??= new Intl.DateTimeFormat("en-US", { timeZone: zone, timeZoneName: "longOffset" }));
  const [, sign, hours = 0, minutes = 0, seconds = 0] = /GMT(?:([+-])(\d+):(\d+)(?::(\d+))?)?$/.exec(format.format(ms));
  return (sign === "-" ? -1000 : 1000) * (hours * 3600 + minutes * 60 + Number(seconds));
}

function n8nFromLocal(local, zone, expected) {
  // A repeated local time keeps the expected offset. A skipped one moves forward by the length of the gap.
  const found = n8nOffset(local - expected, zone);
  return local - (found === expected ? found : Math.min(found, n8nOffset(local - found, zone)));
}

function n8nUnit(name) {
  const unit = String(name).toLowerCase().replace(/s$/, "");
  if (["year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond"].includes(unit)) return unit;
  throw new TypeError(`${name} is not a unit of time`);
}

function n8nDuration(given) {
  const short = { ms: "millisecond", sec: "second", secs: "second", min: "minute", mins: "minute", hr: "hour", hrs: "hour" };
  const [amount = 0, unit = "minutes"] = given;
  const amounts = given.length !== 1 ? { [short[unit] ?? unit]: amount } : typeof amount === "number" ? { millisecond: amount } : amount;
  if (typeof amounts !== "object") throw new TypeError("a duration has to be an object or a number");
  const sum = { months: 0, days: 0, ms: 0 };
  for (const [name, value] of Object.entries(amounts).filter(([, each]) => each !== undefined && each !== null)) {
    if (typeof value === "boolean" || value === "" || Number.isNaN(Number(value))) throw new TypeError(`${value} is not a number`);
    const fixed = { hour: 3600000, minute: 60000, second: 1000, millisecond: 1 }[n8nUnit(name)];
    const [field, count, days] = { year: ["months", 12, 365], quarter: ["months", 3, 91], month: ["months", 1, 30], week: ["days", 7, 7], day: ["days", 1, 1] }[n8nUnit(name)] ?? [];
    if (field) sum[field] += Math.trunc(value) * count;
    sum.ms += fixed ? value * fixed : (value % 1) * days * 86400000;
  }
  return sum;
}

function n8nDate(ms, zone) {
  const offset = n8nOffset(ms, zone);
  const local = new Date(ms + offset);
  const [year, month, day, weekday] = [local.getUTCFullYear(), local.getUTCMonth(), local.getUTCDate(), local.getUTCDay() || 7];
  const [midnight, thursday] = [Date.UTC(year, month, day), new Date(Date.UTC(year, month, day + 4 - weekday))];
  const lastDay = (months) => new Date(Date.UTC(year, month + months + 1, 0)).getUTCDate();
  const dayOfYear = (time) => (time - Date.UTC(new Date(time).getUTCFullYear(), 0, 0)) / 86400000;
  const monthLong = "January February March April May June July August September October November December".split(" ")[month];
  const weekdayLong = "Monday Tuesday Wednesday Thursday Friday Saturday Sunday".split(" ")[weekday - 1];
  const moved = (sign, { months, days, ms: rest }) => {
    const target = Date.UTC(year, month + sign * months, Math.min(day, lastDay(sign * months)) + sign * days);
    return n8nDate(n8nFromLocal(target + (local - midnight), zone, offset) + sign * rest, zone);
  };
  const start = (unit) => {
    const length = { hour: 3600000, minute: 60000, second: 1000, millisecond: 1 }[unit];
    if (length) return Math.floor(local / length) * length;
    return Date.UTC(year, ...{ year: [0], quarter: [month - (month % 3)], month: [month], week: [month, day + 1 - weekday], day: [month, day] }[unit]);
  };
  const iso = () => local.toISOString().slice(0, -1) + (zone === "UTC" ? "Z" : date.toFormat("ZZ"));
  const date = {
    isLuxonDateTime: true, isValid: true, zoneName: zone, offset: offset / 60000,
    year, quarter: Math.floor(month / 3) + 1, month: month + 1, day, weekday, ordinal: dayOfYear(midnight), daysInMonth: lastDay(0),
    weekYear: thursday.getUTCFullYear(), weekNumber: Math.ceil(dayOfYear(+thursday) / 7),
    hour: local.getUTCHours(), minute: local.getUTCMinutes(), second: local.getUTCSeconds(), millisecond: local.getUTCMilliseconds(),
    monthLong, monthShort: monthLong.slice(0, 3), weekdayLong, weekdayShort: weekdayLong.slice(0, 3),
    plus: (...given) => moved(1, n8nDuration(given)),
    minus: (...given) => moved(-1, n8nDuration(given)),
    startOf: (unit) => n8nDate(n8nFromLocal(start(n8nUnit(unit)), zone, offset), zone),
    endOf: (unit) => date.plus({ [unit]: 1 }).startOf(unit).minus(1),
    setZone: (name) => n8nDate(ms, /^utc$/i.test(name) ? "UTC" : name),
    toUTC: () => n8nDate(ms, "UTC"),
    toFormat: (pattern) => n8nFormatted(date, pattern),
    format: (pattern) => n8nFormatted(date, pattern),
    toISO: iso, toString: iso, toJSON: iso,
    toISODate: () => iso().slice(0, 10),
    toMillis: () => ms, valueOf: () => ms, toSeconds: () => ms / 1000, toUnixInteger: () => Math.floor(ms / 1000),
    toJSDate: () => new Date(ms),
  };
  return date;
}

function n8nFormatted(date, pattern) {
  return pattern.replace(/'([^']*)'|([A-Za-z])\2*/g, (token, literal) => {
    if (literal !== undefined) return literal;
    const long = { D: "M/d/yyyy", DD: "MMM d, yyyy", DDD: "MMMM d, yyyy", DDDD: "EEEE, MMMM d, yyyy", T: "HH:mm", TT: "HH:mm:ss" }[token];
    if (long) return n8nFormatted(date, long);
    const padded = (number, length) => String(number).padStart(length, "0");
    const zone = [(date.offset < 0 ? "-" : "+") + padded(Math.trunc(Math.abs(date.offset) / 60), 2), padded(Math.abs(date.offset) % 60, 2)];
    const name = token.replaceAll("L", "M").replaceAll("c", "E");
    const text = {
      yy: padded(date.year % 100, 2), MMM: date.monthShort, MMMM: date.monthLong, EEE: date.weekdayShort, EEEE: date.weekdayLong,
      a: date.hour < 12 ? "AM" : "PM", ZZ: zone.join(":"), ZZZ: zone.join(""), X: date.toUnixInteger(), x: date.toMillis(),
    }[name];
    const number = {
      y: date.year, q: date.quarter, M: date.month, d: date.day, o: date.ordinal, k: date.weekYear, W: date.weekNumber, E: date.weekday,
      H: date.hour, h: date.hour % 12 || 12, m: date.minute, s: date.second, S: date.millisecond,
    }[name[0]];
    return text ?? padded(number, name.length);
  });
}

function n8nInstant(value, now) {
  if (value instanceof Date && !Number.isNaN(+value)) return +value;
  const text = String(value).trim();
  const parts = /^(?:(?<year>\d{4})(?:-?W(?<week>\d\d)(?:-?(?<weekday>[1-7]))?|-?(?<month>\d\d)(?:-?(?<day>\d\d))?|-?(?<ordinal>\d{3}))?(?:$|[T ](?=\d)))?(?:(?<hour>\d\d)(?::?(?<minute>[0-5]\d)(?::?(?<second>[0-5]\d)(?:[.,](?<fraction>\d+))?)?)? ?(?<zone>Z|[+-]\d\d(?::?\d\d)?)?)?$/i.exec(text)?.groups;
  if (text && parts) {
    const { year, week, weekday = 1, month = 1, day = 1, ordinal, hour = 0, minute = 0, second = 0, fraction = "", zone } = parts;
    const offset = zone && (zone[0] === "-" ? -60000 : 60000) * (zone.slice(1, 3) * 60 + Number(zone.slice(3).replace(":", "")));
    const today = now.toMillis() + (offset ?? now.offset * 60000);
    const inWeek = week * 7 + Number(weekday) - 3 - (new Date(Date.UTC(year, 0, 4)).getUTCDay() || 7);
    const midnight = year ? Date.UTC(year, month - 1, week ? inWeek : (ordinal ?? day)) : today - (today % 86400000);
    const time = hour * 3600000 + minute * 60000 + second * 1000 + Number(fraction.padEnd(3, "0").slice(0, 3));
    const exists = !year || week || ordinal || new Date(midnight).getUTCMonth() === month - 1;
    if (exists && time <= 86400000) return zone ? midnight + time - offset : n8nFromLocal(midnight + time, now.zoneName, now.offset * 60000);
  }
  if (Number.isNaN(Date.parse(text))) throw new TypeError(`${JSON.stringify(value)} is not a date`);
  return Date.parse(text);
}

function n8nEpoch(value) {
  const ms = typeof value === "string" || typeof value === "number" || value instanceof Date ? +new Date(value) : NaN;
  if (Number.isNaN(ms)) throw new TypeError(`${JSON.stringify(value)} is not a date`);
  return ms;
}
