// Messages that have an array, with that as their subject.
function take(msg) {
  const all = get(msg, settings.property);
  if (Array.isArray(all)) send(msg, 0, { subject: { all } });
}
return takeAll({ take });
