/** Saves the price list, after asking for consent if that changes past costs. */

import { get, send } from "../../api"
import { withConsent } from "../../consent"
import { type PriceList, PRICES_PATH, type withPrice } from "./priceList"

/** Save a change to `list`, unless someone else has changed the prices. The API replaces the whole list. */
export async function savePrices(
  list: PriceList,
  change: ReturnType<typeof withPrice> & { currency?: string; reprice_past?: boolean },
) {
  await withConsent({ currency: list.currency, ...change }, async (body) => {
    if ((await get<PriceList>(PRICES_PATH)).revision !== list.revision)
      throw new Error("Someone else has changed the prices. Close this dialog and review them.")
    await send("PUT", PRICES_PATH, body)
  })
}
