import { expect, test } from "vitest"
import { splitRemedy } from "./remedies"

test.each([
  [
    "the secret KEY does not exist. `thaiyyal-node secrets set KEY` stores one.",
    "the secret KEY does not exist.",
    "#/secrets?new=1&name=KEY",
  ],
  [
    "there is no secret 'KEY'; create it with `thaiyyal-node secrets set KEY`",
    "there is no secret 'KEY'",
    "#/secrets?new=1&name=KEY",
  ],
  [
    "store it with `thaiyyal-node secrets set NAME`, and write",
    "store it as a secret, and write",
    "#/secrets?new=1",
  ],
  [
    "no client. `thaiyyal-node connections set 'a b' --type http` creates one. Alternatively, restart.",
    "no client.",
    "#/connections?new=1&name=a+b&type=http",
  ],
  [
    "jq is not installed: run `thaiyyal-node integrations add jq`",
    "jq is not installed",
    "#/integrations?text=jq",
  ],
  [
    "no package; an admin adds it with `thaiyyal-node integrations add thaiyyal-jq==1.0`",
    "no package",
    "#/integrations?text=jq",
  ],
  ["needs the package (`thaiyyal-node integrations list`)", "needs the package", "#/integrations"],
  ["`thaiyyal-node doctor` shows the reason.", "`thaiyyal-node doctor` shows the reason.", undefined],
])("a command becomes a link: %s", (given, text, target) => {
  const { message, remedy } = splitRemedy(given)
  expect([message, remedy?.target]).toEqual([text, target])
})
