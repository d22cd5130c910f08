/** What waits for a decision: changes that others have to agree to, and approvals of executions. */

import { Scale } from "lucide-react"
import { useMemo, useSyncExternalStore } from "react"
import type { Page } from ".."
import { both } from "../../api"
import { ago, moment, several } from "../../format"
import { useNow, useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { ShowButton, Showing, useReader } from "../../masks/Showing"
import { Empty, ProblemNote } from "../../parts/basics"
import { Count, Table } from "../../parts/Table"
import { go, href, refine, useRoute } from "../../route"
import { nameOf, useSession } from "../../session"
import { RequestMark, Unagreed, WaitingCount } from "./Marks"
import { QuestionPage } from "./Question"
import { headingOf, itemOf, leftOf } from "./questions"
import { RequestPage } from "./Request"
import { type Answer, isApproval, isToSend, placeOf, type Row, rowsOf, titleOf, waitsFor } from "./requests"
import "./page.css"

export const page: Page = {
  place: 42,
  title: "Decisions",
  key: "i",
  icon: Scale,
  may: "look",
  Count: WaitingCount,
  Alarm: Unagreed,
}

export default function Content({ id }: { id?: string }) {
  const step = useRoute().parts[2]
  if (id && step) return <QuestionPage execution={id} step={step} />
  return <Showing key={id}>{id ? <RequestPage id={id} /> : <Decisions />}</Showing>
}

const idOf = ({ id }: Row) => id
const addressOf = (row: Row): Parameters<typeof href> =>
  isApproval(row) ? placeOf(row) : [["decisions", row.id]]

const NARROW = "(max-width: 760px)"
function onResize(changed: () => void) {
  addEventListener("resize", changed)
  return () => removeEventListener("resize", changed)
}

/** With who has agreed already. */
function missingIn(row: Row): string {
  if (isApproval(row) && row.may_reply) return "your reply"
  if (!isApproval(row) && isToSend(row)) return `${nameOf(row.by)} sends it again`
  if (!isApproval(row) && row.status !== "waiting") return "–"
  const missing = isApproval(row) ? several(row.missing, "decision") : both(row.waits_for)
  const agreed = new Set(row.agreed.map((one) => nameOf(typeof one === "string" ? one : one.by)))
  return agreed.size ? `${missing}; ${[...agreed].join(", ")} agreed` : missing
}

function Decisions() {
  const { query } = useRoute()
  const { who } = useSession()
  const [whose, isAll] = [query.get("whose") ?? "", query.get("all") === "1"]
  const { data, error } = useQuery<Answer>(`/v1/decisions${isAll ? "?all=1" : ""}`, {
    gap_ms: 3000,
    by: useReader().get,
  })
  const now = useNow(5000)
  const isNarrow = useSyncExternalStore(onResize, () => matchMedia(NARROW).matches)
  const rows = useMemo(() => {
    const isMine = (row: Row) => !isApproval(row) && nameOf(row.by) === nameOf(who.subject)
    return (data ? rowsOf(data, who.subject) : []).filter(
      (row) => !whose || (whose === "me" ? waitsFor(who.subject, row) : isMine(row)),
    )
  }, [data, whose, who.subject])
  const chips = [
    ["me", "wait for me"],
    ["mine", "asked for by me"],
  ]
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Decisions</h1>
        <ShowButton all="questions" />
      </header>
      <div className="filters">
        <div className="chips" role="group" aria-label="Which">
          {chips.map(([name, title]) => (
            <button
              key={name}
              aria-pressed={whose === name}
              onClick={() => refine({ whose: whose === name ? undefined : name })}
            >
              {title}
            </button>
          ))}
        </div>
        <label>
          <input
            type="checkbox"
            checked={isAll}
            onChange={({ target }) => refine({ all: target.checked ? "1" : undefined })}
          />{" "}
          also what is over
        </label>
      </div>
      <ProblemNote problem={error} />
      {data && !rows.length ? (
        <Empty title={whose || isAll ? "Nothing fits" : "Nothing waits for a decision"}>
          {whose ? (
            <a href={href(["decisions"])}>Show all that wait</a>
          ) : (
            "Questions of executions wait here for you, and changes that others have to agree to, as rules of access say."
          )}
        </Empty>
      ) : (
        <Table
          label="Decisions"
          className="requests"
          rows={rows}
          id={idOf}
          rowHeight={isNarrow ? 76 : undefined}
          onOpen={(row) => go(...addressOf(row))}
          head={
            <>
              <span role="columnheader">State</span>
              <span role="columnheader">What</span>
              <span role="columnheader">Asked for by</span>
              <span role="columnheader">Still missing</span>
              <span role="columnheader">Asked</span>
              <span role="columnheader">Ends</span>
            </>
          }
          cells={(row) => (
            <>
              <span role="gridcell">
                {waitsFor(who.subject, row) ? (
                  <RequestMark
                    status="waiting"
                    text={isApproval(row) && row.may_reply ? "asked back" : "waits for you"}
                  />
                ) : (
                  !isApproval(row) && <RequestMark status={row.status} />
                )}
              </span>
              <span role="gridcell">
                <a className="strong" href={href(...addressOf(row))}>
                  {isApproval(row) ? <Masked text={headingOf(row)} /> : titleOf(row)}
                </a>{" "}
                {isApproval(row) && <em>{[row.workflow_id, itemOf(row.path)].filter(Boolean).join(", ")}</em>}
                {!isApproval(row) && row.urgent && <span className="bad">done at once</span>}
              </span>
              <span role="gridcell" title={isApproval(row) ? undefined : row.by}>
                {isApproval(row) ? "–" : nameOf(row.by)}
              </span>
              <span role="gridcell" title={missingIn(row)}>
                {missingIn(row)}
              </span>
              <span role="gridcell">{ago(row.at, now)}</span>
              <span role="gridcell" title={moment(row.until)}>
                {row.until && (isApproval(row) || row.status === "waiting") && (
                  <>
                    {isNarrow && "ends "}
                    {leftOf(row.until, now)}
                  </>
                )}
              </span>
            </>
          )}
        />
      )}
      <Count of="decision" rows={rows.length} hasMore={false} first="newest" />
    </div>
  )
}
