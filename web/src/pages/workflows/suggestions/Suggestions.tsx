/** The tab of a workflow's suggestions: those that are open, the chosen one in full, and what came of earlier ones. */

import { RefreshCw } from "lucide-react"
import { useEffect, useRef, useState } from "react"
import { at, post, type Problem } from "../../../api"
import { ago, moment, sentence, several } from "../../../format"
import { type Query, useEvery, useNow } from "../../../live"
import { coded, Empty, ProblemNote } from "../../../parts/basics"
import { type Labels, percent, underWay } from "../../../releases/labels"
import { href, refine, useRoute } from "../../../route"
import { nameOf } from "../../../session"
import { Auto } from "./Auto"
import { Chosen, StateTag } from "./Chosen"
import { DeclineDialog } from "./DeclineDialog"
import { Earlier } from "./Earlier"
import type { Suggested, Suggestion, Trying } from "./shapes"
import { TryDialog } from "./TryDialog"
import { named, promised, shown, whyNone } from "./wording"
import "./suggestions.css"

interface SuggestionsProps {
  id: string
  asked: Query<Suggested>
  known: Labels | undefined
}

export default function Suggestions({ id, asked: { data, error, reload }, known }: SuggestionsProps) {
  useEvery(reload, 3000, !!data?.trying)
  return (
    <div className="suggestions" role="tabpanel" aria-label="Suggestions">
      <ProblemNote problem={error} />
      {data?.missing ? (
        <Empty title="Nothing can be suggested here">{coded(sentence(data.missing))}</Empty>
      ) : (
        data && <Found key={id} of={data} known={known} reload={reload} />
      )}
    </div>
  )
}

/** Has the rules look: by itself once for each version, if what is stored is stale or empty, as the command does. */
function useLook({ id, version, is_stale, suggestions }: Suggested, reload: () => void) {
  const [isLooking, setLooking] = useState(false)
  const [problem, setProblem] = useState<Problem>()
  const look = () => {
    if (isLooking) return
    setLooking(true)
    setProblem(undefined)
    post(at("workflows", id, "suggestions", "look"))
      .then(reload, setProblem)
      .finally(() => setLooking(false))
  }
  useEffect(() => {
    if (is_stale || !suggestions.length) look()
  }, [version])
  return { look, isLooking, problem }
}

function Found({ of, known, reload }: { of: Suggested; known: Labels | undefined; reload: () => void }) {
  const { id, version, suggestions, trying } = of
  const wanted = Number(useRoute().query.get("suggestion"))
  const chosen = wanted ? suggestions.find(({ number }) => number === wanted) : suggestions[0]
  const { look, isLooking, problem } = useLook(of, reload)
  // A dialog keeps what it was opened for, whatever a look or somebody else does meanwhile.
  const [dialog, setDialog] = useState<{ verb: "try" | "decline"; one: Suggestion; of: Suggested }>()
  const now = useNow(10_000)
  const top = useRef<HTMLParagraphElement>(null)
  const onDone = () => {
    reload()
    setTimeout(() => top.current?.focus()) // whoever works by keys had a button, which goes
  }
  const isReleasing = !!known && !!underWay(known)
  const [title, text] = whyNone(of)
  return (
    <>
      <header>
        <p className="hint" ref={top} tabIndex={-1}>
          <span role="status">{isLooking && "The rules are looking…"}</span>
          {!isLooking &&
            of.looked_at &&
            `Looked ${ago(of.looked_at, now).replace(/^now/, "just now")} at version ${version}${of.executions ? `, and ${several(of.executions, "execution")} of it` : ""}.`}
        </p>
        <div className="actions">
          <button className="quiet" aria-disabled={isLooking} onClick={look}>
            <RefreshCw size={13} aria-hidden="true" /> Look again
          </button>
          <Auto of={of} onDone={reload} />
        </div>
      </header>
      <ProblemNote problem={problem} />
      {of.auto.ended && <p className="note wait">Auto has gone off: {coded(of.auto.ended)}</p>}
      {of.auto.hindered && <p className="note wait">Auto does nothing for now: {coded(of.auto.hindered)}</p>}
      {of.problems.map((one) => (
        <p key={one} className="note wait">
          {coded(one)}
        </p>
      ))}
      {trying && <BeingTried trying={trying} hasRelease={isReleasing} />}
      {suggestions.length ? (
        <div className="open-ones">
          <ol aria-label="Open suggestions">
            {suggestions.map((one) => (
              <li key={one.number}>
                <button aria-current={one === chosen} onClick={() => refine({ suggestion: `${one.number}` })}>
                  <span className="figure hint">{one.number}</span>
                  <span className="strong">
                    {shown(one.title)} <StateTag of={one} />
                  </span>
                  <small>{promised(one.promise.text)}</small>
                </button>
              </li>
            ))}
          </ol>
          {chosen ? (
            <Chosen
              key={`${chosen.number} ${version}`}
              one={chosen}
              of={of}
              hindrance={
                trying
                  ? "It can be tried when the present ones are through."
                  : isReleasing
                    ? "It can be tried when the release has ended."
                    : undefined
              }
              onAsk={(verb) => setDialog({ verb, one: chosen, of })}
            />
          ) : (
            <Empty title={`Suggestion ${wanted} is not open`}>
              {of.outcomes.some(({ number }) => number === wanted)
                ? "What came of it stands below."
                : "The executions may not speak for it any more."}
            </Empty>
          )}
        </div>
      ) : (
        (!isLooking || of.looked_at) && (
          <Empty title={title}>
            {text}{" "}
            {of.executions > 0 && <a href={href(["analytics"], { workflow: id })}>Where its time goes</a>}
          </Empty>
        )
      )}
      <Earlier of={of} />
      {dialog?.verb === "try" && (
        <TryDialog
          {...dialog}
          onDone={() => {
            refine({ suggestion: `${dialog.one.number}` })
            onDone()
          }}
          onClose={() => setDialog(undefined)}
        />
      )}
      {dialog?.verb === "decline" && (
        <DeclineDialog
          {...dialog}
          onDone={() => {
            refine({ suggestion: undefined })
            onDone()
          }}
          onClose={() => setDialog(undefined)}
        />
      )}
    </>
  )
}

/** Its release, with what it waits for and the buttons that stop it, stands above the tabs. */
function BeingTried({ trying, hasRelease }: { trying: Trying; hasRelease: boolean }) {
  const { numbers, waiting, to_version: version, started_by: by } = trying
  return (
    <section className="note being-tried" aria-label="Being tried">
      <p>
        <strong>
          Trying {named(numbers)}
          {version > 0 && ` as version ${version}, on ${percent(trying.share)} of the starts`}.
        </strong>{" "}
        {!hasRelease && trying.waits_for && shown(sentence(`Waits for ${trying.waits_for}`))}
        {waiting.length > 0 && ` Then ${named(waiting)}.`}
      </p>
      <small>
        Begun {moment(trying.started_at)} by {by ? nameOf(by) : "auto"}. What has not kept its promise by{" "}
        {moment(trying.gives_up_at)} is turned back.
      </small>
    </section>
  )
}
