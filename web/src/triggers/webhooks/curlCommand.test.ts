import { expect, test } from "vitest"
import { curlCommand } from "./curlCommand"

const URL = "https://flows.example/v1/hooks/abc"

test("the example prefers POST, and sends no body with GET", () => {
  expect(curlCommand(URL, { methods: ["GET", "POST"] }).command).toContain(`curl -X POST ${URL} `)
  expect(curlCommand(URL, { methods: ["PUT"] }).command).toContain(`curl -X PUT ${URL} `)
  expect(curlCommand(URL, { methods: ["GET"] }).command).toBe(`curl ${URL}`)
})

test("the example has the fields that the webhook reads", () => {
  const inputs = {
    all: "{{ request.body.order }}",
    id: "{{ request.body.order.id }}",
    page: "{{ request.query.page }}",
  }
  const { command } = curlCommand(URL, { inputs, deduplicate_by: "body.update_id" })
  expect(command).toContain(`'${URL}?page=example'`)
  expect(command).toContain(`-d '{"order":{"id":"example"},"update_id":"example"}'`)
})

test("shell syntax in the settings stays literal", () => {
  const signature = { header: "X-Sig", hmac: "sha1", prefix: '$x"', text: "`a`!{{{body}}}" }
  const { command } = curlCommand("https://flows.example/it's", { signature })
  expect(command).toContain(`printf %s "\\\`a\\\`"'!'"{\${BODY}}"`)
  expect(command).toContain(`-H "X-Sig: \\$x\\"$SIGNATURE"`)
  expect(command).toContain(`'https://flows.example/it'\\''s'`)
})

test("a scheme that the example cannot compute is reported as unsigned", () => {
  const custom = { header: "X-Sig", hmac: "sha256" }
  for (const signature of [
    "twilio",
    { ...custom, text: "{url}{body}" },
    { ...custom, secret_encoding: "hex" },
  ])
    expect(curlCommand(URL, { signature }).isSigned).toBe(false)
  expect(curlCommand(URL, { signature: custom }).isSigned).toBe(true)
})
