/** Backfills, which start runs for past scheduled times: a dialog that previews the plan, and a progress list. */

import { type ReactNode, useState } from "react"
import { apiPath, post } from "../../../api"
import { count, pluralize } from "../../../format"
import { useQuery } from "../../../live"
import { Dialog, Collapsible, StatusMark } from "../../../components/basics"
import { zoneOf } from "./types"
import { clockZoneOf, TriggerTime } from "./TriggerTime"
import { ActionButton, DecisionButton } from "../../../components/Confirmation"
import { Form, useIdempotencyKey } from "../../../components/Form"
import { IfPermitted, nameOf } from "../../../session"
import { dayOf, isDay, plusDays, shortDay } from "./dates"
import type { Backfill, Schedule } from "./types"

const TIMES_SHOWN = 8
const LAST_DAY = "9999-12-31" // without a maximum, browsers accept six-digit years

interface BackfillDialogProps {
  schedule: Schedule
  from: string
  to: string
  onClose: () => void
}

export function BackfillDialog({ schedule, from, to, onClose }: BackfillDialogProps) {
  const { name } = schedule
  const [first, setFirst] = useState(from)
  const [last, setLast] = useState(to)
  const [concurrency, setConcurrency] = useState(1)
  const [isAgain, setAgain] = useState(false)
  const [plan, setPlan] = useState<{ of: string; found: Backfill }>()
  const keyOf = useIdempotencyKey()
  const request = {
    from: first,
    to: isDay(last) ? plusDays(last, 1) : last,
    max: concurrency,
    again: isAgain,
  }
  const found = plan?.of === JSON.stringify(request) ? plan.found : undefined
  const send = (isPlan: boolean) =>
    post<Backfill>(apiPath("schedules", name, "backfills"), {
      ...request,
      ...(isPlan ? { dry_run: true } : { key: keyOf(request) }),
    })
  return (
    <Dialog title={`Backfill ${name}`} onClose={onClose}>
      <Form
        work={async (button) => {
          if (button === "start") {
            await send(false)
            return "Backfill started"
          }
          setPlan({ of: JSON.stringify(request), found: await send(true) })
          return ""
        }}
        onDone={onClose}
      >
        <p>
          A backfill starts a run for each scheduled time in a past period. These runs have a low priority.
          The days are in the time zone {zoneOf(schedule)}.
        </p>
        <div className="pair">
          <div className="field">
            <label htmlFor="first">First day</label>
            <input
              id="first"
              type="date"
              required
              max={LAST_DAY}
              value={first}
              onChange={({ target }) => setFirst(target.value)}
            />
          </div>
          <div className="field">
            <label htmlFor="last">Last day</label>
            <input
              id="last"
              type="date"
              required
              min={first}
              max={LAST_DAY}
              value={last}
              onChange={({ target }) => setLast(target.value)}
            />
          </div>
        </div>
        <div className="field">
          <label htmlFor="most">Concurrency limit</label>
          <input
            id="most"
            type="number"
            required
            min={1}
            max={1000}
            value={concurrency}
            onChange={({ target }) => setConcurrency(Number(target.value))}
          />
        </div>
        <p>
          <label>
            <input type="checkbox" checked={isAgain} onChange={({ target }) => setAgain(target.checked)} />{" "}
            Include times that already have a completed run
          </label>
        </p>
        {found && <Plan plan={found} zone={clockZoneOf(schedule)} />}
        <footer>
          {found?.planned ? (
            <DecisionButton className="primary" value="start">
              Start {pluralize(found.planned, "run")}
            </DecisionButton>
          ) : (
            <button className="primary" value="plan">
              Preview runs
            </button>
          )}
        </footer>
      </Form>
    </Dialog>
  )
}

function Plan({ plan: { planned, left_out, times = [] }, zone }: { plan: Backfill; zone?: string }) {
  return (
    <div className="note" role="status">
      <strong>{planned ? pluralize(planned, "run") : "No runs to start"}</strong>
      {left_out > 0 &&
        `. Skipped: ${pluralize(left_out, "scheduled time")} on a closed day or with a completed run.`}
      {planned > 0 && (
        <ul>
          {times.slice(0, TIMES_SHOWN).map((time) => (
            <li key={time}>
              <TriggerTime time={time} zone={zone} />
            </li>
          ))}
          {planned > TIMES_SHOWN && <li>and {count(planned - TIMES_SHOWN)} more</li>}
        </ul>
      )}
    </div>
  )
}

const isFinished = ({ status }: Backfill) => status === "done" || status === "cancelled"

export function Backfills({ schedule: { name } }: { schedule: Schedule }) {
  const { data } = useQuery<{ items: Backfill[] }>(apiPath("schedules", name, "backfills"))
  const all = data?.items ?? []
  const finished = all.filter(isFinished)
  const change = (one: Backfill, verb: string) => () =>
    post(apiPath("schedules", name, "backfills", one.id!, verb))
  return (
    <>
      {all
        .filter((one) => !isFinished(one))
        .map((one) => (
          <Progress key={one.id} backfill={one}>
            <IfPermitted may="executions:operate">
              {one.status === "paused" ? (
                <ActionButton work={change(one, "resume")} done="Backfill resumed">
                  Resume
                </ActionButton>
              ) : (
                <ActionButton
                  work={change(one, "pause")}
                  done="Backfill paused. Running executions continue."
                >
                  Pause
                </ActionButton>
              )}
              <ActionButton
                className="danger"
                work={change(one, "cancel")}
                done="Backfill cancelled"
                confirm={{
                  title: "Cancel backfill",
                  button: "Cancel backfill",
                  dismiss: "Keep backfill",
                  children: (
                    <p>
                      The backfill starts no more runs, and cannot be resumed. Running executions continue.
                    </p>
                  ),
                }}
              >
                Cancel…
              </ActionButton>
            </IfPermitted>
          </Progress>
        ))}
      {finished.length > 0 && (
        <Collapsible title={pluralize(finished.length, "past backfill")}>
          {finished.map((one) => (
            <Progress key={one.id} backfill={one} />
          ))}
        </Collapsible>
      )}
    </>
  )
}

function Progress({ backfill, children }: { backfill: Backfill; children?: ReactNode }) {
  const { from, to, planned, completed, failed, status, by } = backfill
  const ended = completed + failed
  return (
    <div className="backfill">
      <span className="strong">
        Backfill {shortDay(dayOf(from))} to {shortDay(dayOf(to))}
      </span>
      <span className="progress">
        <meter min={0} max={planned || 1} value={ended} aria-label="Finished runs" />
        {count(ended)} of {pluralize(planned, "run")}
      </span>
      {failed > 0 && <span className="bad">{count(failed)} failed</span>}
      <StatusMark status={status === "done" ? "completed" : status} />
      {by && <small>by {nameOf(by)}</small>}
      {children}
    </div>
  )
}
