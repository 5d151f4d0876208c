"""Recover the mirrored axes of a stored plan that has no `training.mirror`. Every new plan states them.

Up to 0.13, such a plan mirrored all axes but those to which a label's name refers. Its model must predict as before,
and its job resume as it began, so these words are frozen. Never add one, and never use them for a new job.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Mapping

from fedward_protocol.plan import Plan

# Whole words, in lower case and without accents. A word of several languages is listed under the first.
_LEFT_RIGHT = {
    "abbreviations": "l r lt rt lh rh lft rgt li re sx dx sn sin dex dxt g d izq der esq dir",
    "heart and vessels": "[lr][va] [lr]v(c|m|bp|myo|ot) laa [lr][aimpce]?ca lad lcx [lr][si]?p[av]",
    "lung lobes and quadrants": "[lr][uml]l [lr][uml]q",
    "paired organs": "[lr](kidney|lung|eye|lens|parotid|femur|hip|breast|adrenal|hippocampus) [lr]k [lr]ag",
    "English": r"left\w* \w*left right\w* \w*(?<!b)right",
    "Latin": r"sinist\w+ dext\w+",
    "German and Dutch": r"link[se]\w* recht[se]\w*",
    "French": "gauches? droite?s?",
    "Spanish": r"izquierd\w+ derech\w+ izd[oa] dch[oa]",
    "Italian": "destr[oaie]",
    "Portuguese": r"esquerd\w+ direit\w+",
    "Swedish": r"vanst\w+ hoger hogra",
    "Danish and Norwegian": "venstre h[øo][jy]re",
    "Finnish": "vasen oikea",
    "Hungarian": "bal jobb",
    "Romanian": r"stang\w* drept\w* dreapta",
    "Polish, Czech and Slovak": "le[vw][aeiyo]j? pra[vw][aeiyo]j?",
    "Croatian and Slovene": r"lijev\w+ desn[aieo]",
    "Turkish": "sol sag",
    "Indonesian": "kiri kanan",
    "Vietnamese": "trai phai",
    "Russian, Ukrainian, Bulgarian and Serbian": r"с?лев\w* с?прав\w* лів\w+ ляв\w* д[ея]с[ен]\w+",
    "Greek": r"αριστερ\w+ δεξι\w*",
    "Arabic": r"\w*يسر\w* \w*يمن\w* \w*يسار \w*يمين",
    "Persian": "چپ راست",
    "Hebrew": r"\w*שמאל\w* \w*ימי?[ןנ]\w*",
}
_FRONT_BACK = {
    "abbreviations": "ant post [ap]cl",
    "Latin and Romance languages": r"anter[io]\w* poster[io]\w* \w+(anterior|posterior) (ventral|dorsal|rostral)\w*",
    "English": "front back rear",
    "German": r"vorder\w* hinter\w* vorne? hinten",
    "French": "avant arriere",
    "Dutch": r"voor\w* achter\w*",
    "Polish, Czech and Slovak": r"przedn\w+ tyln\w+ predn\w+ zadn\w+",
    "Swedish": "framre bakre",
    "Turkish": "arka",
    "Russian": r"передн\w+ задн\w+",
}
_FOOT_HEAD = {
    "abbreviations": "sup inf [lr][ul][lq] [si]vc",
    "Latin and Romance languages": r"super[io]\w+ infer[io]\w+ \w+(superior|inferior) [ck]ranial\w* [ck]audal\w*",
    "English": r"upper\w* lower\w* top bottom",
    "German": r"ober\w* unter\w* oben unten",
    "French": "haute? bas basse",
    "Dutch": r"boven\w* onder\w*",
    "Polish and Czech": r"gorn\w+ doln\w+ horni",
    "Swedish": "ovre nedre",
    "Turkish": "ust alt",
    "Russian": r"верхн\w+ нижн\w+",
}

# Anywhere in a name, for scripts without spaces or with combining vowels.
_LEFT_RIGHT_SIGNS = {
    "Chinese and Japanese": "左 右",
    "Korean": "좌 왼 오른 우[측심폐신엽안]",
    "Thai": "ซ้าย ขวา",
    "Hindi": "बाय बाएं बाईं दाय दाएं दाईं दाहिन",
}
_FRONT_BACK_SIGNS = {
    "Chinese and Japanese": "前(?![列立]腺) 后 後",  # 前列腺 and 前立腺 are the prostate
    "Korean": "앞 뒤 [전후][방부엽]",
}
_FOOT_HEAD_SIGNS = {
    "Chinese and Japanese": "上 下",
    "Korean": "[상하][부엽악] 위쪽 아래",
}


def _any_of(patterns: Mapping[str, str]) -> re.Pattern[str]:
    """Compile one regular expression that matches any of the given ones.

    `patterns` holds, for each language, several regular expressions that are separated by spaces.
    """
    return re.compile("|".join(pattern for language in patterns.values() for pattern in language.split()))


_WORDS = [_any_of(axis) for axis in (_LEFT_RIGHT, _FRONT_BACK, _FOOT_HEAD)]
_SIGNS = [_any_of(axis) for axis in (_LEFT_RIGHT_SIGNS, _FRONT_BACK_SIGNS, _FOOT_HEAD_SIGNS)]


def _named_axes(label_names: Iterable[str]) -> frozenset[int]:
    """Return the axes of a volume that the names refer to: 0 left-right, 1 front-back, 2 foot-head."""
    axes = set()
    for name in label_names:
        words = _words(name)
        composed = unicodedata.normalize("NFC", name)
        for axis in range(3):
            if _SIGNS[axis].search(composed) or any(map(_WORDS[axis].fullmatch, words)):
                axes.add(axis)
    return frozenset(axes)


def _words(name: str) -> list[str]:
    """Split a name such as Kidney_L, kidneyL or LKidney into words in lower case and without accents."""
    text = "".join(letter for letter in unicodedata.normalize("NFKD", name) if not unicodedata.combining(letter))
    text = re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", " ", text)
    return re.findall(r"[a-zøłı]+|[^\W\d_a-z]+", text.lower())


def axes_of_plan_without_mirror(plan: Plan) -> tuple[int, ...]:
    """Return all axes but those to which the name of one of the plan's regions or labels refers."""
    regions = plan.data.regions or {}
    named = _named_axes([*regions, *(label for labels in regions.values() for label in labels)])
    if len(plan.training.patch) == 2:  # the axes of a 2D image have no anatomical meaning
        return () if named else (0, 1)
    return tuple(axis for axis in range(3) if axis not in named)
