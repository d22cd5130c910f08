/** The pages of the console. Each folder here is one: `queues/` has all addresses that begin with `#/queues`.
 * Its `Page.tsx` exports `page` and the component; `id` is what its address has behind the name. */

import type { LucideIcon } from "lucide-react"
import type { FC } from "react"
import type { Permission } from "../session"

export interface Page {
  place: number // the lowest stands first
  title: string
  route?: string // The first segment of the page's URL. The default is the name of its folder.
  key?: string // goes there, after g
  icon?: LucideIcon // without one it is in the palette only, not in the navigation
  may: Permission // who may not is not shown the way
  Count?: FC // beside its title in the navigation: how much waits there
  Alarm?: FC // above every page, while something there must not be overlooked
}

const pages = import.meta.glob<Page>("./**/Page.tsx", { eager: true, import: "page" })
const contents = import.meta.glob<FC<{ id?: string }>>("./**/Page.tsx", { eager: true, import: "default" })

export const PAGES = Object.entries(pages)
  .map(([path, page]) => ({ ...page, name: page.route ?? path.split("/").at(-2)!, Content: contents[path] }))
  .sort((one, other) => one.place - other.place)
