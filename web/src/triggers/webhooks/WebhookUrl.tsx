/** Shows a webhook's URL, and an example of how to call it. */

import type { ReactNode } from "react"
import { renderInlineCode } from "../../components/basics"
import { type CallSettings, curlCommand } from "./curlCommand"
import { TextBlock } from "./HttpMessage"

const absolute = (url: string) => new URL(url, location.origin).href

export const WebhookUrl = ({
  url,
  label = "Webhook URL",
  hint,
}: {
  url: string
  label?: string
  hint?: ReactNode
}) => <TextBlock title={label} value={absolute(url)} hint={hint} />

export function CurlExample({ url, definition = {} }: { url: string; definition?: CallSettings }) {
  const { command, isSigned } = curlCommand(absolute(url), definition)
  const hint = isSigned
    ? "Before you run this, set the shell variable `SECRET` to the value of the signing secret."
    : "This webhook requires a signature, which the example does not include. Without one, the response is 401."
  return (
    <TextBlock
      title="Example request"
      value={command}
      hint={renderInlineCode(
        [
          definition.signature && hint,
          command.includes('"example"') && "Replace the example values with ones that the workflow accepts.",
        ]
          .filter(Boolean)
          .join(" "),
      )}
    />
  )
}
