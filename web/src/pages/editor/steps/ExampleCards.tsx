/** Cards for the example workflows. One click opens an example in the editor and runs it. */

import { iconOf } from "../../../graph/StepNode"
import { href } from "../../../route"
import { EXAMPLES } from "./examples"
import "./examples.css"

const ICON_STEP_TYPES: Record<keyof typeof EXAMPLES, string> = {
  order: "condition",
  report: "parse",
  loop: "for_each",
  refund: "approval",
  waiting: "delay",
}

export default function ExampleCards() {
  return (
    <nav className="example-cards" aria-label="Examples">
      <p>Or try an example. It runs immediately and calls no external service.</p>
      <ul>
        {Object.entries(EXAMPLES).map(([example, { name, description }]) => {
          const Icon = iconOf(ICON_STEP_TYPES[example as keyof typeof EXAMPLES])
          return (
            <li key={example}>
              <a href={href(["editor"], { example })}>
                <Icon size={16} aria-hidden="true" />
                <b>{name}</b>
                <small>{description}</small>
              </a>
            </li>
          )
        })}
      </ul>
    </nav>
  )
}
