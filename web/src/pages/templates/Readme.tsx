/** Renders the README of a template. */

import { memo } from "react"
import { Markdown } from "../../components/markdown/Markdown"
import { parseBlocks } from "../../components/markdown/parse"

/** Render a README below the page's own headings, omitting a first heading that repeats `title`. */
export const Readme = memo(({ text, title }: { text: string; title: string }) => (
  <div className="markdown readme">
    <Markdown
      blocks={parseBlocks(text)
        .filter((block, index) => index || block.kind !== "heading" || block.text !== title)
        .map((block) => (block.kind === "heading" ? { ...block, level: 3 } : block))}
    />
  </div>
))
