/** Lists the test result of each sample. */

import "./templates.css"

export interface SampleResult {
  name: string
  status: "completed" | "waiting" | "failed"
  text: string
}

export const SampleResults = ({ verdicts }: { verdicts: SampleResult[] }) => (
  <ul className="sample-verdicts" aria-label="Samples" aria-live="polite">
    {verdicts.map(({ name, status, text }) => (
      <li key={name}>
        <span className={`status is-${status}`}>
          <i aria-hidden="true" />
          Sample {name}
        </span>{" "}
        {text}
      </li>
    ))}
  </ul>
)
