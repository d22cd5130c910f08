/** Shows the paths that executions took through a workflow, as a graph and as a list. */

import { useMemo } from "react"
import type { Workflow } from "../../../api"
import { count, pluralize } from "../../../format"
import { useQuery } from "../../../live"
import { Collapsible, More } from "../../../components/basics"
import { versionUrl } from "../../../releases/labels"
import { href, updateQueryParams, useRoute } from "../../../route"
import { usePermission } from "../../../session"
import { analyticsPath, useAnalyticsQuery } from "../queries"
import { NO_VALUE, secondsText, shareText } from "../format"
import { AnalyticsResult, StatsTable, NoExecutions, type TabProps } from "../components"
import { FOLLOWS_MAX, DefinitionGraph, DirectlyFollowsGraph } from "./PathGraph"
import { isImportedLog } from "../scope"
import type { PathsResponse, PathVariant } from "../types"
import { ExecutionLink } from "../TimeBreakdown"
import { collapseRepeats, countDirectlyFollows, variantId } from "./variants"

const DEFAULT_LIMIT = 20
const EXPANDED_LIMIT = 500
const PATH_STEPS_MAX = 60 // per listed path; the selected path is shown in full

export function Paths(props: TabProps) {
  const { query } = useRoute()
  const limit = query.get("rare") ? EXPANDED_LIMIT : DEFAULT_LIMIT
  const request = useAnalyticsQuery<PathsResponse>(
    analyticsPath("paths", { ...props.scope, limit: `${limit}` }),
  )
  return (
    <AnalyticsResult to={request}>
      {(found) => {
        if (!found.executions) return <NoExecutions {...props} />
        const variant = found.variants.find((one) => variantId(one) === query.get("path"))
        return (
          <>
            <GraphSection found={found} variant={variant} />
            <div className="card listed">
              <Variants found={found} chosen={variant} hasMore={limit < EXPANDED_LIMIT} />
              <Collapsible title="Steps">
                <Steps found={found} />
              </Collapsible>
              {found.follows.length > 0 && (
                <Collapsible title="Transitions">
                  <DirectlyFollowsTable found={found} />
                </Collapsible>
              )}
            </div>
          </>
        )
      }}
    </AnalyticsResult>
  )
}

/** Draws the paths on the newest version that ran, or as a directly-follows graph if no definition is available. */
function GraphSection({ found, variant }: { found: PathsResponse; variant: PathVariant | undefined }) {
  const { workflow, versions } = found
  const version = Math.max(0, ...versions.map((one) => one.version ?? 0))
  const hasDefinition = usePermission("workflows:read") && version > 0
  const { data, error } = useQuery<Workflow>(hasDefinition ? versionUrl(workflow, version) : null, {
    live: false,
  })
  const follows = useMemo(
    () => (isImportedLog(workflow) ? found.follows : countDirectlyFollows(found.variants)),
    [found],
  )
  const usesDefinition = hasDefinition && !error
  return (
    <section className="drawing" aria-label="Graph">
      <div className="canvas">
        {usesDefinition ? (
          data?.workflow && (
            <DefinitionGraph key={data.hash} definition={data.workflow} {...{ found, variant }} />
          )
        ) : (
          <DirectlyFollowsGraph {...{ follows, found, variant }} />
        )}
      </div>
      <p className="hint">
        Each step shows its executions and its mean time per attempt: fast <i className="heats" /> slow.
        Dashed: {variant ? "not on this path" : "never taken"}.{" "}
        {usesDefinition ? (
          <>
            Shown on <a href={href(["workflows", workflow], { version: `${version}` })}>version {version}</a>
            {versions.length > 1 && `, with the executions of ${versions.length} versions`}.
          </>
        ) : isImportedLog(workflow) ? (
          "Each edge shows how often one activity directly followed another."
        ) : (
          "The workflow definition is unavailable, so each edge shows how often one step directly followed another in the paths below."
        )}
        {!usesDefinition &&
          follows.length > FOLLOWS_MAX &&
          ` Showing the ${FOLLOWS_MAX} most frequent of ${count(follows.length)} edges.`}
        {!found.is_graph_whole &&
          " The workflow has too many steps to count every edge, so the counts of rare edges may be too high."}
      </p>
    </section>
  )
}

interface VariantsProps {
  found: PathsResponse
  chosen: PathVariant | undefined
  hasMore: boolean
}

function Variants({ found, chosen, hasMore }: VariantsProps) {
  const { variants, rare } = found
  return (
    <>
      <h2>
        {pluralize(variants.length + rare.variants, "path")} in {pluralize(found.executions, "execution")}{" "}
        <small>Select a path to highlight it in the graph.</small>
      </h2>
      <StatsTable label="Paths" head={["<Path", "Count", "Share", "Failed", "Median", "p95", "<Example"]}>
        {variants.map((variant, place) => {
          const isChosen = variant === chosen
          const parts = collapseRepeats(variant)
          const left = isChosen ? 0 : Math.max(0, parts.length - PATH_STEPS_MAX)
          return (
            <tr key={place} className={isChosen ? "chosen" : ""}>
              <th scope="row" className="path">
                <button
                  className="link"
                  aria-pressed={isChosen}
                  onClick={() => updateQueryParams({ path: isChosen ? undefined : variantId(variant) })}
                >
                  {parts.slice(0, parts.length - left).join(" › ") || "(no steps started)"}
                  {left > 0 && ` › … ${pluralize(left, "more step")}`}
                </button>
              </th>
              <td>{count(variant.executions)}</td>
              <td>{shareText(variant.share)}</td>
              <td className={variant.failed ? "bad" : ""}>{count(variant.failed)}</td>
              <td>{secondsText(variant.median_s)}</td>
              <td>{secondsText(variant.p95_s)}</td>
              <td className="words">
                <ExecutionLink id={variant.example} />
              </td>
            </tr>
          )
        })}
        {rare.variants > 0 && (
          <tr>
            <th scope="row">
              <em>
                {pluralize(rare.variants, "rare path")}, mean {secondsText(rare.mean_s)}
              </em>{" "}
              {hasMore && (
                <button className="link" onClick={() => updateQueryParams({ rare: "1" })}>
                  {variants.length + rare.variants > EXPANDED_LIMIT
                    ? `Show ${EXPANDED_LIMIT} paths`
                    : "Show all paths"}
                </button>
              )}
            </th>
            <td>{count(rare.executions)}</td>
            <td>{shareText(rare.share)}</td>
            <td className={rare.failed ? "bad" : ""}>{count(rare.failed)}</td>
            <td>{NO_VALUE}</td>
            <td>{NO_VALUE}</td>
            <td />
          </tr>
        )}
      </StatsTable>
      {!found.are_quantiles_exact && (
        <small>Median and p95 are approximate. Choose a shorter period for exact values.</small>
      )}
    </>
  )
}

const DirectlyFollowsTable = ({ found: { follows } }: { found: PathsResponse }) => (
  <>
    <StatsTable label="Transitions" head={["<From", "<To", "Count"]}>
      {follows.slice(0, EXPANDED_LIMIT).map(({ source, target, count: times }, place) => (
        <tr key={place}>
          <th scope="row">{source ?? <em>start</em>}</th>
          <td className="words">{target ?? <em>end</em>}</td>
          <td>{count(times)}</td>
        </tr>
      ))}
    </StatsTable>
    <More left={follows.length - EXPANDED_LIMIT} of="transition" />
  </>
)

const Steps = ({ found }: { found: PathsResponse }) => (
  <StatsTable label="Steps" head={["<Step", "Executions", "Share", "Attempts", "Failed", "Mean per attempt"]}>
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
  </StatsTable>
)
