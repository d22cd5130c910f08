function take(msg) {
  const { valid, errors } = answer(0);
  if (valid) return send({ ...msg, schema: undefined });
  msg.schemaError = errors;
  throw `it does not fit its JSON Schema: ${JSON.stringify(errors)}`;
}
return takeAll({ take });
