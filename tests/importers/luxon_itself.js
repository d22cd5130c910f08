// Prints the values that n8n's Luxon gives for the expressions on standard input, for each zone and time.
const { DateTime, Settings } = require(process.argv[2]);
const { zones, times, expressions } = JSON.parse(require("fs").readFileSync(0, "utf8"));
Settings.defaultLocale = "en-US";
const compute = new Function("$now", "$today", `return [${expressions.join(", ")}]`);
const values = zones.flatMap((zone) => times.map((time) => {
  Settings.defaultZone = zone;
  Settings.now = () => Date.parse(time);
  return compute(DateTime.now(), DateTime.now().set({ hour: 0, minute: 0, second: 0, millisecond: 0 }));
}));
console.log(JSON.stringify(values));
