//! Locale-specific number formats, for the third argument of `FORMAT`.

/// The thousands separator, decimal point and digit grouping of a locale.
pub(super) struct NumberLocale {
    groups: &'static str,
    pub(super) point: char,
    /// The number of digits in each group except the rightmost, which always has three.
    group_size: usize,
}

const ENGLISH: NumberLocale = punctuation(",", '.', 3);

const fn punctuation(groups: &'static str, point: char, group_size: usize) -> NumberLocale {
    NumberLocale {
        groups,
        point,
        group_size,
    }
}

/// The number formats of the locales listed in the MySQL manual under "MySQL Server Locale Support".
static LOCALES: &[(NumberLocale, &str)] = &[
    (
        ENGLISH,
        "ar_AE ar_BH ar_DZ ar_EG ar_IN ar_IQ ar_JO ar_KW ar_LB ar_LY ar_MA ar_OM ar_QA ar_SD ar_SY ar_TN ar_YE en_AU en_CA \
         en_GB en_NZ en_PH en_US en_ZA en_ZW es_DO es_GT es_HN es_MX es_NI es_PA es_PE es_PR es_SV es_US gu_IN he_IL hi_IN \
         ja_JP ko_KR ms_MY th_TH ur_PK zh_CN zh_HK zh_TW",
    ),
    (
        punctuation(".", ',', 3),
        "be_BY da_DK de_BE de_DE de_LU es_AR es_BO es_CL es_CO es_EC es_ES es_PY es_UY es_VE fo_FO hu_HU id_ID is_IS lt_LT \
         mn_MN nb_NO no_NO ro_RO ru_UA sq_AL tr_TR uk_UA vi_VN",
    ),
    (
        punctuation("", ',', 3),
        "ca_ES de_AT el_GR eu_ES fr_BE fr_CA fr_CH fr_FR fr_LU gl_ES hr_HR it_IT nl_BE nl_NL pl_PL pt_BR pt_PT sl_SI",
    ),
    (
        punctuation(" ", ',', 3),
        "bg_BG cs_CZ es_CR et_EE fi_FI lv_LV mk_MK ru_RU sk_SK sv_FI sv_SE",
    ),
    (punctuation(",", '.', 2), "en_IN ta_IN te_IN"),
    (punctuation("", '.', 3), "ar_SA sr_RS"),
    (punctuation("'", ',', 3), "it_CH rm_CH"),
    (punctuation("'", '.', 3), "de_CH"),
];

impl NumberLocale {
    /// Looks up a locale by name. Returns `None` if the locale is unknown.
    pub(super) fn of(name: &str) -> Option<&'static NumberLocale> {
        let has = |names: &str| names.split(' ').any(|known| known.eq_ignore_ascii_case(name));
        let found = LOCALES.iter().find(|(_, names)| has(names));
        found.map(|(punctuation, _)| punctuation)
    }

    pub(super) const fn english() -> &'static NumberLocale {
        &ENGLISH
    }

    /// Inserts thousands separators into a string of digits.
    pub(super) fn grouped(&self, digits: &str) -> String {
        let mut grouped = String::with_capacity(digits.len() * 3 / 2);
        for (at, digit) in digits.chars().enumerate() {
            let behind = digits.len() - at;
            if at > 0 && behind >= 3 && (behind - 3).is_multiple_of(self.group_size) {
                grouped.push_str(self.groups);
            }
            grouped.push(digit);
        }
        grouped
    }
}
