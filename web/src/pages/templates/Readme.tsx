/** Renders a README as React elements. Its text is never interpreted as HTML. */

import { memo } from "react"
import { type Block, parseBlocks, parseSpans } from "./markdown"

/** Render a README, omitting a first heading that repeats `title`. */
export const Readme = memo(({ text, title }: { text: string; title: string }) => (
  <div className="readme">
    {parseBlocks(text)
      .filter((block, index) => index || block.kind !== "heading" || block.text !== title)
      .map((block, index) => (
        <MarkdownBlock key={index} block={block} />
      ))}
  </div>
))

function MarkdownBlock({ block }: { block: Block }) {
  switch (block.kind) {
    case "heading":
      return <h3>{renderSpans(block.text)}</h3>
    case "paragraph":
      return <p>{renderSpans(block.text)}</p>
    case "code":
      return <pre className="command">{block.text}</pre>
    case "list": {
      const List = block.isNumbered ? "ol" : "ul"
      return (
        <List>
          {block.items.map((item, index) => (
            <li key={index}>{renderSpans(item)}</li>
          ))}
        </List>
      )
    }
    case "table":
      return (
        <table className="plain">
          <thead>
            <tr>
              {block.head.map((cell, index) =>
                cell ? <th key={index}>{renderSpans(cell)}</th> : <td key={index} />,
              )}
            </tr>
          </thead>
          <tbody>
            {block.rows.map((row, line) => (
              <tr key={line}>
                {row.map((cell, index) => (
                  <td key={index}>{renderSpans(cell)}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      )
  }
}

const TAGS = { code: "code", strong: "strong", emphasis: "i" } as const

const renderSpans = (line: string) =>
  parseSpans(line).map(({ kind, text, target }, index) => {
    if (kind === "text") return text
    if (kind === "link")
      return (
        <a key={index} href={target} title={target} target="_blank" rel="noreferrer">
          {text}
        </a>
      )
    const Tag = TAGS[kind]
    return <Tag key={index}>{text}</Tag>
  })
