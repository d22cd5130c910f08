/** Two versions or two periods: first the answer in a sentence, then where it comes from, then the figures. */

import { Fragment } from "react"
import { several } from "../../format"
import { Empty, Fact } from "../../parts/basics"
import { useRoute } from "../../route"
import { pathOf, useAnswer } from "./asking"
import { against, causesOf, headlineOf, isMixAlone, isTold } from "./causes"
import { type Format, numberText, percentOf, periodText, secondsText, shareText, signed } from "./figures"
import { Answer, Card, Figures, NoExecutions, type TabProps } from "./parts"
import { hasPeriod, isLog, NO_PERIOD } from "./scope"
import { type ComparisonAnswer, type Difference, KINDS, type Side } from "./shapes"

export function Comparison({ scope, known }: TabProps) {
  const { query } = useRoute()
  const [versions, periods] = [query.get("versions"), query.get("periods")]
  const sides = versions ? { versions, version: undefined } : periods ? { periods, ...NO_PERIOD } : undefined
  const lacksPeriod = !sides && isLog(scope.workflow) && !hasPeriod(scope)
  const asked = useAnswer<ComparisonAnswer>(lacksPeriod ? null : pathOf("comparison", { ...scope, ...sides }))
  const span =
    known && `${known.workflow} has ${several(known.executions, "execution")} ${periodText(known)}.`
  if (lacksPeriod) return <Empty title="Choose a period, or two">{span}</Empty>
  return (
    <Answer to={asked}>
      {(found) => {
        if (!known) return <NoExecutions scope={scope} known={known} />
        const empty = [found.a, found.b].filter((side) => !side.executions)
        if (!empty.length) return <Compared found={found} />
        return (
          <Empty title={`No executions ${empty.map(sideText).join(" nor ")}`}>
            {span} Choose other periods, or two versions.
          </Empty>
        )
      }}
    </Answer>
  )
}

function sideText(side: Side): string {
  if (side.version === null) return periodText(side)
  return `of version ${side.version}${side.since || side.until ? ` ${periodText(side)}` : ""}`
}

function namesOf({ a, b }: ComparisonAnswer): string[] {
  if (a.version !== b.version) return [`Version ${a.version}`, `Version ${b.version}`]
  return (a.since ?? "") > (b.since ?? "") ? ["First", "Second"] : ["Before", "After"]
}

function Compared({ found }: { found: ComparisonAnswer }) {
  const { failure_rate: failures, split } = found
  const names = namesOf(found)
  const causes = causesOf(found)
  const head = [...names, "Change", "<Around zero", `<${percentOf(found.confidence)} % interval`]
  const weight = (step: (typeof found.steps)[number]) => Math.abs(step.slower_s + step.mix_s)
  return (
    <>
      <Card title={headlineOf(found)}>
        {causes.length > 0 && (
          <ul className="causes" aria-label="Where it comes from">
            {causes.map(({ seconds, text }) => (
              <li key={text}>
                <span className="strong figure">{signed(secondsText, seconds)}</span> <span>{text}</span>
              </li>
            ))}
          </ul>
        )}
        {isMixAlone(found) && (
          <p>That comes from the mix, how often steps are taken; in their pace no difference can be told.</p>
        )}
        {isTold(failures) && (
          <p className="strong">
            {failures.verdict === "higher" ? "More" : "Fewer"} of them fail: {against(shareText, failures)}.
          </p>
        )}
        <dl className="facts">
          {[found.a, found.b].map((side, place) => (
            <Fact key={place} name={names[place]}>
              {several(side.executions, "execution")}{" "}
              {found.a.version === found.b.version ? sideText(side) : periodText(side)}
            </Fact>
          ))}
        </dl>
      </Card>
      <Card title="Executions">
        <Figures label="Executions compared" head={["<Figure", ...head]}>
          <Row name="mean" format={secondsText} of={found.mean_s} />
          {found.kinds.map(({ kind, mean_s }) => (
            <Row key={kind} name={KINDS[kind] ?? kind} format={secondsText} of={mean_s} isPart />
          ))}
          {split && <Row name="mean, by the pace of steps" format={secondsText} of={split.slower} />}
          {split && <Row name="mean, by the mix of steps" format={secondsText} of={split.mix} />}
          <Row name="median" format={secondsText} of={found.median_s} />
          <Row name="failed" format={shareText} of={failures} />
        </Figures>
      </Card>
      {found.steps.length > 0 && (
        <Card title="Steps">
          <Figures label="Steps compared" head={["<Step", ...head]}>
            {found.steps
              .toSorted((one, other) => weight(other) - weight(one))
              .map(({ step, time_per_attempt_s, attempts_per_execution }) => (
                <Fragment key={step}>
                  <Row name={`${step}: an attempt`} format={secondsText} of={time_per_attempt_s} />
                  <Row
                    name="attempts in an execution"
                    format={numberText}
                    of={attempts_per_execution}
                    isPart
                  />
                </Fragment>
              ))}
          </Figures>
        </Card>
      )}
    </>
  )
}

function Row({
  name,
  format,
  of,
  isPart,
}: {
  name: string
  format: Format
  of: Difference
  isPart?: boolean
}) {
  return (
    <tr className={isTold(of) ? `told ${of.verdict}` : ""}>
      <th scope="row" className={isPart ? "part" : ""}>
        {name}
      </th>
      <td>{format(of.a)}</td>
      <td>{format(of.b)}</td>
      <td className="change">{signed(format, of.difference)}</td>
      <td className="words">
        <Interval of={of} />
      </td>
      <td className="words">
        {of.verdict === "too_few" ? <em>too few to tell</em> : isTold(of) ? of.text : <em>{of.text}</em>}
        {of.low !== null && of.high !== null && (of.low !== 0 || of.high !== 0) && (
          <em>
            : {signed(format, of.low)} to {signed(format, of.high)}
          </em>
        )}
      </td>
    </tr>
  )
}

/** Each has a scale of its own: it shows whether zero is in it. */
function Interval({ of: { low, high, difference } }: { of: Difference }) {
  if (low === null || high === null || difference === null) return null
  const x = (value: number) => 50 + (value / (Math.max(-low, high) || 1)) * 46
  return (
    <svg className="spread" width="100" height="14" aria-hidden="true">
      <path className="zero" d="M50 0V14" />
      <path d={`M${x(low)} 7H${x(high)}`} />
      <circle cx={x(difference)} cy="7" r="3" />
    </svg>
  )
}
