/** A card of the home page: a short list of items that need attention, with a link to the page that has them all. */

import { CircleCheck } from "lucide-react"
import type { ReactNode } from "react"
import type { Problem } from "../../api"
import { ProblemNote } from "../../components/basics"
import { ago, formatTime } from "../../format"
import { useNow } from "../../live"
import { Masked } from "../../masks/Masked"

export const ITEMS_MAX = 5

export interface Item {
  target: string
  title: string
  detail: string
  time: string
}

interface CardProps {
  title: string
  link: [title: string, target: string]
  error?: Problem
  /** The number of items, as text, if there are any. */
  total?: string
  children: ReactNode
}

export const Card = ({ title, link, error, total, children }: CardProps) => (
  <section className="card" aria-label={title}>
    <header>
      <h2>
        {title} {total && <span className="tag">{total}</span>}
      </h2>
      <a href={link[1]}>{link[0]}</a>
    </header>
    {error ? <ProblemNote problem={error} /> : children || <p className="hint">Loading…</p>}
  </section>
)

interface AttentionCardProps extends Omit<CardProps, "children"> {
  /** The items, or undefined while they are loading. */
  items: Item[] | undefined
  /** The text that is shown if there are no items. */
  allClear: string
}

export function AttentionCard({ items, allClear, total, ...card }: AttentionCardProps) {
  const now = useNow(5000)
  if (!items?.length)
    return (
      <Card {...card}>
        {items && (
          <p className="all-clear">
            <CircleCheck size={16} aria-hidden="true" /> {allClear}
          </p>
        )}
      </Card>
    )
  return (
    <Card {...card} total={total}>
      <ul className="attention">
        {items.slice(0, ITEMS_MAX).map(({ target, title, detail, time }) => (
          <li key={target}>
            <a href={target}>
              <span className="strong">
                <Masked text={title} />
              </span>
              <small title={formatTime(time)}>{ago(time, now)}</small>
              <span className="hint">
                <Masked text={detail} />
              </span>
            </a>
          </li>
        ))}
      </ul>
    </Card>
  )
}
