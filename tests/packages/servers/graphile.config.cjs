// PostGraphile's settings for the tests: the field names of version 4, verified tokens, and unmasked errors.
const load = require("node:module").createRequire(require("node:fs").realpathSync(process.argv[1]));
const { PostGraphileAmberPreset } = load("postgraphile/presets/amber");
const { PgLazyJWTPreset } = load("postgraphile/presets/lazy-jwt");
const { makeV4Preset } = load("postgraphile/presets/v4");

module.exports = {
  extends: [PostGraphileAmberPreset, makeV4Preset(), PgLazyJWTPreset],
  grafserv: { pgJwtSecret: "signs-the-tokens-of-the-test-and-no-others", maskError: (error) => error },
};
