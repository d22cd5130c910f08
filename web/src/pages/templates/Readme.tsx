/** A README, made of elements of our own: nothing of it is ever read as HTML. */

import { memo } from "react"
import { type Block, blocksOf, spansOf } from "./markdown"

/** Without a first heading that repeats `title`. */
export const Readme = memo(({ text, title }: { text: string; title: string }) => (
  <div className="readme">
    {blocksOf(text)
      .filter((block, place) => place || block.kind !== "heading" || block.text !== title)
      .map((block, place) => (
        <Part key={place} block={block} />
      ))}
  </div>
))

function Part({ block }: { block: Block }) {
  switch (block.kind) {
    case "heading":
      return <h3>{spans(block.text)}</h3>
    case "paragraph":
      return <p>{spans(block.text)}</p>
    case "code":
      return <pre className="command">{block.text}</pre>
    case "list": {
      const List = block.isNumbered ? "ol" : "ul"
      return (
        <List>
          {block.items.map((item, place) => (
            <li key={place}>{spans(item)}</li>
          ))}
        </List>
      )
    }
    case "table":
      return (
        <table className="plain">
          <thead>
            <tr>
              {block.head.map((cell, place) =>
                cell ? <th key={place}>{spans(cell)}</th> : <td key={place} />,
              )}
            </tr>
          </thead>
          <tbody>
            {block.rows.map((row, line) => (
              <tr key={line}>
                {row.map((cell, place) => (
                  <td key={place}>{spans(cell)}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      )
  }
}

const TAGS = { code: "code", strong: "strong", emphasis: "i" } as const

const spans = (line: string) =>
  spansOf(line).map(({ kind, text, target }, place) => {
    if (kind === "text") return text
    if (kind === "link")
      return (
        <a key={place} href={target} title={target} target="_blank" rel="noreferrer">
          {text}
        </a>
      )
    const Tag = TAGS[kind]
    return <Tag key={place}>{text}</Tag>
  })
