/** Shows the source of a code workflow as text, with marked lines. */

import { memo, useEffect, useMemo, useRef } from "react"
import type { Definition } from "../api"
import { sourceFilesOf, type Token, tokenize } from "./source"
import "./source.css"

export type LineMark = "current" | "failed"

interface SourceViewProps {
  definition: Definition
  /** The marks by `file:line`. The last one is scrolled into view, unless a line is selected. */
  marks?: Map<string, LineMark>
  /** The selected line, as `file:line`. */
  chosen?: string
}

export function SourceView({ definition, marks, chosen }: SourceViewProps) {
  const files = useMemo(
    () => [...sourceFilesOf(definition)].map(([name, text]) => ({ name, lines: tokenize(text) })),
    [definition],
  )
  const frame = useRef<HTMLDivElement>(null)
  const target = chosen ?? [...(marks?.keys() ?? [])].at(-1) ?? definition.nodes?.[0]?.location
  useEffect(() => {
    const view = frame.current!
    const observer = new ResizeObserver(() => {
      const line = view.querySelector<HTMLElement>(`[data-line="${CSS.escape(`${target}`)}"]`)
      const top = line ? line.offsetTop - view.scrollTop : NaN
      // `scrollIntoView` would also scroll the page.
      if (top < 30 || top > view.clientHeight - 60) view.scrollTop += top - view.clientHeight / 3
    })
    observer.observe(view) // It also reports the current size.
    return () => observer.disconnect()
  }, [target, files])
  return (
    <div className="source-view" ref={frame} tabIndex={0} role="region" aria-label="Source">
      {files.map(({ name, lines }) => (
        <div key={name}>
          <b>{name}</b>
          <ol>
            {lines.map((tokens, index) => {
              const at = `${name}:${index + 1}`
              return <Line key={at} at={at} tokens={tokens} mark={marks?.get(at)} isChosen={at === chosen} />
            })}
          </ol>
        </div>
      ))}
      {!files.length && <p className="hint">This version was registered without its source.</p>}
    </div>
  )
}

const Line = memo((props: { at: string; tokens: Token[]; mark?: LineMark; isChosen: boolean }) => (
  <li data-line={props.at} className={props.mark} aria-current={props.isChosen || undefined}>
    <code>
      {props.tokens.map(({ text, kind }, index) => (
        <span key={index} className={kind && `py-${kind}`}>
          {text}
        </span>
      ))}
    </code>
    {props.mark && <small>{props.mark}</small>}
  </li>
))
