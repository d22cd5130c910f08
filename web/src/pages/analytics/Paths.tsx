/** Which ways the executions of a workflow took: on its graph, and in a list. */

import { useMemo } from "react"
import type { Workflow } from "../../api"
import { count, several } from "../../format"
import { useQuery } from "../../live"
import { Fold, More } from "../../parts/basics"
import { versionAt } from "../../releases/labels"
import { href, refine, useRoute } from "../../route"
import { useMay } from "../../session"
import { pathOf, useAnswer } from "./asking"
import { NOTHING, secondsText, shareText } from "./figures"
import { Answer, Figures, NoExecutions, type TabProps } from "./parts"
import { FOLLOWS_MAX, OnDefinition, OnFollows } from "./PathGraph"
import { isLog } from "./scope"
import type { PathsAnswer, Variant } from "./shapes"
import { Execution } from "./Time"
import { foldedOf, followsOf, nameOf } from "./variants"

const FEW = 20
const MANY = 500
const PARTS_MAX = 60 // of a path in the list; the chosen one is written whole

export function Paths(props: TabProps) {
  const { query } = useRoute()
  const limit = query.get("rare") ? MANY : FEW
  const asked = useAnswer<PathsAnswer>(pathOf("paths", { ...props.scope, limit: `${limit}` }))
  return (
    <Answer to={asked}>
      {(found) => {
        if (!found.executions) return <NoExecutions {...props} />
        const variant = found.variants.find((one) => nameOf(one) === query.get("path"))
        return (
          <>
            <Drawing found={found} variant={variant} />
            <div className="card listed">
              <Variants found={found} chosen={variant} hasMore={limit < MANY} />
              <Fold title="Steps">
                <Steps found={found} />
              </Fold>
              {found.follows.length > 0 && (
                <Fold title="What follows what">
                  <Following found={found} />
                </Fold>
              )}
            </div>
          </>
        )
      }}
    </Answer>
  )
}

/** On the newest version that has run. */
function Drawing({ found, variant }: { found: PathsAnswer; variant: Variant | undefined }) {
  const { workflow, versions } = found
  const version = Math.max(0, ...versions.map((one) => one.version ?? 0))
  const hasDefinition = useMay("workflows:read") && version > 0
  const { data, error } = useQuery<Workflow>(hasDefinition ? versionAt(workflow, version) : null, {
    live: false,
  })
  const follows = useMemo(() => (isLog(workflow) ? found.follows : followsOf(found.variants)), [found])
  const isOwn = hasDefinition && !error
  return (
    <section className="drawing" aria-label="Graph">
      <div className="canvas">
        {isOwn ? (
          data?.workflow && (
            <OnDefinition key={data.hash} definition={data.workflow} {...{ found, variant }} />
          )
        ) : (
          <OnFollows {...{ follows, found, variant }} />
        )}
      </div>
      <p className="hint">
        A step has its executions, and the mean time of an attempt: quick <i className="heats" /> slow.
        Dashed: {variant ? "not on this path" : "never taken"}.{" "}
        {isOwn ? (
          <>
            Drawn on <a href={href(["workflows", workflow], { version: `${version}` })}>version {version}</a>
            {versions.length > 1 && `, with the executions of ${versions.length} versions`}.
          </>
        ) : isLog(workflow) ? (
          "An edge says how often one activity came right after another."
        ) : (
          "Its definition cannot be had, so an edge says how often one step began right after another, in the paths below."
        )}
        {!isOwn &&
          follows.length > FOLLOWS_MAX &&
          ` These are the ${FOLLOWS_MAX} most frequent of ${count(follows.length)}.`}
        {!found.is_graph_whole && " It has too many steps to count all edges: rare ones may be too high."}
      </p>
    </section>
  )
}

interface VariantsProps {
  found: PathsAnswer
  chosen: Variant | undefined
  hasMore: boolean
}

function Variants({ found, chosen, hasMore }: VariantsProps) {
  const { variants, rare } = found
  return (
    <>
      <h2>
        {several(variants.length + rare.variants, "path")} of {several(found.executions, "execution")}{" "}
        <small>Choose one to see it on the graph.</small>
      </h2>
      <Figures label="Paths" head={["<Path", "Count", "Share", "Failed", "Median", "p95", "<Example"]}>
        {variants.map((variant, place) => {
          const isChosen = variant === chosen
          const parts = foldedOf(variant)
          const left = isChosen ? 0 : Math.max(0, parts.length - PARTS_MAX)
          return (
            <tr key={place} className={isChosen ? "chosen" : ""}>
              <th scope="row" className="path">
                <button
                  className="link"
                  aria-pressed={isChosen}
                  onClick={() => refine({ path: isChosen ? undefined : nameOf(variant) })}
                >
                  {parts.slice(0, parts.length - left).join(" › ") || "(no step began)"}
                  {left > 0 && ` › … ${several(left, "more step")}`}
                </button>
              </th>
              <td>{count(variant.executions)}</td>
              <td>{shareText(variant.share)}</td>
              <td className={variant.failed ? "bad" : ""}>{count(variant.failed)}</td>
              <td>{secondsText(variant.median_s)}</td>
              <td>{secondsText(variant.p95_s)}</td>
              <td className="words">
                <Execution id={variant.example} />
              </td>
            </tr>
          )
        })}
        {rare.variants > 0 && (
          <tr>
            <th scope="row">
              <em>
                {several(rare.variants, "rare path")}, mean {secondsText(rare.mean_s)}
              </em>{" "}
              {hasMore && (
                <button className="link" onClick={() => refine({ rare: "1" })}>
                  {variants.length + rare.variants > MANY ? `Show ${MANY} paths` : "Show them"}
                </button>
              )}
            </th>
            <td>{count(rare.executions)}</td>
            <td>{shareText(rare.share)}</td>
            <td className={rare.failed ? "bad" : ""}>{count(rare.failed)}</td>
            <td>{NOTHING}</td>
            <td>{NOTHING}</td>
            <td />
          </tr>
        )}
      </Figures>
      {!found.are_quantiles_exact && (
        <small>Median and p95 are approximate; those of a shorter period are exact.</small>
      )}
    </>
  )
}

const Following = ({ found: { follows } }: { found: PathsAnswer }) => (
  <>
    <Figures label="What follows what" head={["<After", "<Came", "Count"]}>
      {follows.slice(0, MANY).map(({ source, target, count: times }, place) => (
        <tr key={place}>
          <th scope="row">{source ?? <em>the start</em>}</th>
          <td className="words">{target ?? <em>the end</em>}</td>
          <td>{count(times)}</td>
        </tr>
      ))}
    </Figures>
    <More left={follows.length - MANY} of="pair" />
  </>
)

const Steps = ({ found }: { found: PathsAnswer }) => (
  <Figures label="Steps" head={["<Step", "Executions", "Share", "Attempts", "Failed", "Mean of an attempt"]}>
    {found.steps.map((step) => (
      <tr key={step.step}>
        <th scope="row">{step.step}</th>
        <td>{count(step.executions)}</td>
        <td>{shareText(step.share)}</td>
        <td>{count(step.attempts)}</td>
        <td>{count(step.failures)}</td>
        <td>{secondsText(step.mean_s)}</td>
      </tr>
    ))}
  </Figures>
)
